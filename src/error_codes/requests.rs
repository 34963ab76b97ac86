//! The causes and fixes of the requests that the kernel rejects or cannot serve.

use super::Explanation;

pub(super) const STALE_PLAN: Explanation = Explanation {
    cause: "Since planning, another revision was applied, an object moved to another source, or a \
            confirmation expired.",
    fix: "Plan again; the reconciler does so automatically. A custom client must read the source \
          again, send its applied revision as `previous` in `accept`, and prune only that \
          source's objects.",
    manual: None,
};

pub(super) const NO_SUCH_OBJECT: Explanation = Explanation {
    cause: "No object has this kind, namespace and name. Without `-n`, the namespace is \
            `default`. For `kelson frameworks`, the framework has no seat in the namespace, or \
            the seat is not being recorded.",
    fix: "Find the object with `kelson status -A`, and pass `-n NAMESPACE`.",
    manual: None,
};

pub(super) const NO_SUCH_TASK: Explanation = Explanation {
    cause: "The task does not exist or has finished, or its agent is disconnected. Only recent \
            finished tasks are retained.",
    fix: "List tasks with `kelson tasks -A`. A name (`web.0`) selects the active task in the \
          current namespace, and an ID (`tsk_7`) is cluster-wide.",
    manual: None,
};

pub(super) const UNSETTABLE_FIELD: Explanation = Explanation {
    cause: "The path is outside `/spec` or has no parent, or there is no drift to revert. \
            Otherwise, the change would invalidate the template or `autoscale`, set an autoscaled \
            count, overcommit a Namespace, or exceed 160 KiB or 64 nesting levels.",
    fix: "Inspect the fields with `kelson get KIND/NAME -o yaml`, and use a full path such as \
          `spec.instances`. To fix an autoscaled count, give `spec.autoscale.min` and \
          `spec.autoscale.max` the same value.",
    manual: None,
};

pub(super) const SEQUENCE_TOO_OLD: Explanation = Explanation {
    cause: "The kernel deduplicates each client's latest 64 responses, up to about 64 KiB. This \
            request is older, so its outcome is no longer known.",
    fix: "In a custom client, increment `sequence` for each request, keep at most 64 in flight, \
          and reuse a number only to retry.",
    manual: Some("docs/reference/http.md#write"),
};

pub(super) const NOT_STAGED: Explanation = Explanation {
    cause: "A revision's parts arrived out of order, or the `accept` request differs from the \
            staged revision, part count or object count.",
    fix: "Stage again from part 0, which discards the earlier parts. The reconciler does this \
          automatically.",
    manual: None,
};

pub(super) const NOT_HELD: Explanation = Explanation {
    cause: "The revision is mistyped, applied, superseded or already released, or the hold has \
            changed, or there are several and none was selected.",
    fix: "`kelson status` shows the current holds and the command that releases each.",
    manual: None,
};

pub(super) const AGENT_REFUSED: Explanation = Explanation {
    cause: "The agent is unknown, belongs to another cluster or data directory, or was superseded \
            by a newer process. Only the newest may connect, so that two never manage the same \
            tasks.",
    fix: "A superseded process exits by itself. Otherwise, register again with an empty data \
          directory, and keep the old one, which holds its volumes. Never copy one between nodes. \
          If the cluster no longer exists, start the agent on its old directory with \
          `--stop-tasks` to stop the remaining tasks.",
    manual: None,
};

pub(super) const BAD_WEIGHT: Explanation = Explanation {
    cause: "A namespace weight is 0 or above 1,000,000.",
    fix: "Use an integer from 1 to 1,000,000. Weights are relative and default to 1.",
    manual: None,
};

pub(super) const NOT_FOR_CLIENTS: Explanation = Explanation {
    cause: "The kernel sent an internal response to a client. This is a bug.",
    fix: "Check with `kelson status` whether the request took effect, and report the bug with the \
          kernel's log.",
    manual: None,
};

pub(super) const UNREADABLE_REQUEST: Explanation = Explanation {
    cause: "The request has invalid JSON, an unknown or missing field, or an invalid parameter or \
            name.",
    fix: "Compare it with the route's parameters and schema. Unknown fields are rejected to catch \
          typos.",
    manual: Some("docs/reference/routes.md"),
};

pub(super) const UNAVAILABLE: Explanation = Explanation {
    cause: "The member's disk is full, its log has stopped, or it is shutting down.",
    fix: "Retry with the same client and sequence; the request runs at most once. If the error \
          persists, check `kelson status`, the kernel's log and `df`. Writes resume once disk \
          space is free.",
    manual: None,
};

pub(super) const CROSS_ORIGIN: Explanation = Explanation {
    cause: "The request has a foreign origin or host name. Accepting it would let any web page \
            run programs on a development cluster, which has no authentication.",
    fix: "Connect to `127.0.0.1` or `localhost` with a local program. A load balancer in front of \
          the web UI must preserve the `Host` header.",
    manual: None,
};

pub(super) const REQUEST_LIMIT_EXCEEDED: Explanation = Explanation {
    cause: "The request exceeds one of these limits:\n\
            - 200,000 objects set, and as many deleted, by a revision\n\
            - 64 nesting levels in an object\n\
            - 10,000 items or 2 MiB of drift\n\
            - 64 pending calls per scheduler, with 64 KiB of arguments each\n\
            - 256 KiB for one request",
    fix: "Split the change into several commits, or wait for pending calls. A custom client must \
          stage objects in parts of at most 180 KiB, and split drift reports.",
    manual: None,
};

pub(super) const CLUSTER_VERSION: Explanation = Explanation {
    cause: "The requested cluster version is not above the current one. It cannot decrease, \
            because the log may contain entries that require it.",
    fix: "No action is needed. The version rises automatically once all members support it.",
    manual: None,
};

pub(super) const CLUSTER_VERSION_TOO_LOW: Explanation = Explanation {
    cause: "The request needs a feature that not all members support yet.",
    fix: "Upgrade all members. The cluster version then rises automatically, after the soak if \
          there is a Cluster manifest. A rejected commit is retried with the next commit.",
    manual: Some("docs/operate/upgrade.md"),
};

pub(super) const CLIENT_EXPIRED: Explanation = Explanation {
    cause: "The kernel keeps responses for the latest 10,000 clients, up to about 16 MiB. This \
            client was evicted, so its request was not run.",
    fix: "If this was a retry, check whether the original took effect. Then start a new client \
          session. The CLI does this when it is safe.",
    manual: Some("docs/reference/http.md#write"),
};

pub(super) const NO_LEADER: Explanation = Explanation {
    cause: "Writes and consistent reads need a leader with a quorum, and none was found in time. \
            If the message reports an unknown outcome, the request may still take effect.",
    fix: "Retry with the same client and sequence; the CLI does so for ten seconds. If the error \
          persists, reconnect a majority of members. `kelson members --stale` works without a \
          leader.",
    manual: Some("docs/operate/members.md"),
};

pub(super) const MEMBER_REFUSED: Explanation = Explanation {
    cause: "The change breaks one of these rules:\n\
            - A cluster has at most nine members, with unique names and addresses.\n\
            - A member ID belongs to one data directory and is never reused.\n\
            - A removal must leave a voter and a reachable quorum.\n\
            - A live member's files and components must be replicated before its removal.\n\
            - A learner cannot lead, and can vote only once it has the log, all files and all \
            components.",
    fix: "Check `kelson members`, and remove dead members before live ones. If replication is \
          blocked, free disk space. A removed member must rejoin with an empty data directory.",
    manual: Some("docs/operate/members.md"),
};

pub(super) const LOGS_GONE: Explanation = Explanation {
    cause: "The task has left its workload's history, its workload was deleted, or its agent \
            deleted the log to stay within its limits.",
    fix: "Find a newer task with `kelson tasks`. To retain more, raise a Job's `history` or the \
          flag that the message names.",
    manual: Some("docs/operate/debugging.md#logs-of-terminated-tasks"),
};

pub(super) const LOGS_UNAVAILABLE: Explanation = Explanation {
    cause: "The agent that stores the logs is disconnected, has too many readers or cannot read \
            the file, or the task has not started.",
    fix: "Check `kelson agents` and retry. Logs are preserved while the agent is unreachable.",
    manual: None,
};

pub(super) const BINARY_TOO_OLD: Explanation = Explanation {
    cause: "The member's binary does not support the cluster version. It refuses to run, because \
            its state would diverge. Its data directory is unchanged.",
    fix: "Run the same version as the other members, which `kelson members -o wide` shows.",
    manual: Some("docs/operate/upgrade.md"),
};

pub(super) const TASK_ACCESS_FAILED: Explanation = Explanation {
    cause: "`kelson exec` or `kelson port-forward` failed: the task is not running, nothing \
            listens on the port, or the agent is disconnected or at its stream limit.",
    fix: "Check `kelson tasks` and `kelson agents`, then retry. A command that lost its \
          connection is killed, and may have done part of its work.",
    manual: Some("docs/operate/debugging.md#security-and-limits"),
};

pub(super) const AGENT_UNSUPPORTED: Explanation = Explanation {
    cause: "The task's agent is simulated, or it or a member is too old for `exec`, \
            `port-forward`, `top` or an option of `logs`.",
    fix: "Upgrade the node. For log timestamps, also replace the task with `kelson restart`.",
    manual: None,
};

pub(super) const RESTART_REFUSED: Explanation = Explanation {
    cause: "The object has no task template, breaks a security rule of its namespace, or its \
            latest change was rolled back.",
    fix: "Fix the manifest in git. After a rollback, `kelson stop TASK` replaces one task with \
          the last good version.",
    manual: None,
};

pub(super) const NO_QUERY_ANSWER: Explanation = Explanation {
    cause: "The scheduler rejected the command or its arguments, or the query exceeded a limit.",
    fix: "Use a command that the framework documents. `kelson frameworks` shows whether its \
          component is active.",
    manual: None,
};

pub(super) const NO_SUCH_AGENT: Explanation = Explanation {
    cause: "No agent has this ID, or matches a selector of `kelson plan --lose`.",
    fix: "List agents with `kelson agents --all`.",
    manual: None,
};

pub(super) const AGENT_REACHABLE: Explanation = Explanation {
    cause: "`kelson agents gone` named a connected agent. Marking its tasks as lost would start \
            duplicates.",
    fix: "Run `kelson agents drain AGENT --wait` and stop the agent first.",
    manual: None,
};

pub(super) const BAD_SHARE: Explanation = Explanation {
    cause: "The agent loss limit exceeds 100%.",
    fix: "Use an integer from 0 to 100. The loss of one agent is always allowed.",
    manual: None,
};

pub(super) const FENCE_OPEN: Explanation = Explanation {
    cause: "`kelson agents gone` named an agent with a fenced task before the task's lease and \
            stop grace period had expired.",
    fix: "Retry at the time in the message.",
    manual: Some("docs/operate/machines.md#fencing"),
};

pub(super) const UNAUTHENTICATED: Explanation = Explanation {
    cause: "The request has no certificate or token, or it is expired, revoked or from another \
            cluster.",
    fix: "Pass `--credentials`, set `KELSON_CREDENTIALS`, or use `~/.config/kelson/credentials`. \
          The initial credentials are `admin.credentials` in the first member's data directory. \
          If yours have expired, ask an administrator for a token.",
    manual: Some("docs/operate/access.md"),
};

pub(super) const DENIED: Explanation = Explanation {
    cause: "Your role does not allow the request. A namespace role covers the namespace's \
            descendants, but not cluster-wide requests. An agent can act only for itself and its \
            tasks.",
    fix: "Check `kelson access whoami`. Select your namespace with `-n`, or ask an administrator \
          for the role.",
    manual: Some("docs/operate/access.md#roles-and-permissions"),
};

pub(super) const TOKEN_REFUSED: Explanation = Explanation {
    cause: "The token is used up, expired, revoked, or for another cluster or role, or the \
            joining agent's name is taken. A token expires by the cluster's clock or the nodes', \
            whichever is first, and removing a member revokes its join token. A development \
            kernel has no tokens. New tokens have these limits:\n\
            - a lifetime of 366 days, and 1,000 joins\n\
            - 1,000 valid tokens, of which 800 in namespaces and 200 per top-level namespace\n\
            - in a namespace, no node role and not the name `admin`",
    fix: "Check `kelson token list`, and run `kelson token create`. An interrupted join can reuse \
          its token. If the name is taken, pass another `--name`, or first run `kelson agents \
          gone` for the agent that this node replaces.",
    manual: None,
};

pub(super) const GRANT_REFUSED: Explanation = Explanation {
    cause: "You cannot grant `agent` or `member`, give a node a user role, revoke a role that was \
            not granted in that scope, or lock out yourself or your group.",
    fix: "Check `kelson access list`. A token's role is not a grant, so use `kelson token revoke` \
          for it.",
    manual: None,
};

pub(super) const LOCKED_OUT: Explanation = Explanation {
    cause: "The user, node or group was locked with `kelson access lock`, or the member was \
            removed.",
    fix: "An administrator can run `kelson access unlock`. If none is left, issue new credentials \
          on a member.",
    manual: Some("docs/operate/security.md#lost-or-expired-credentials"),
};

pub(super) const CA_ROTATION_REFUSED: Explanation = Explanation {
    cause: "The step is out of order, or would disconnect nodes that have not completed the \
            previous one.",
    fix: "`kelson access ca` lists those nodes. Remove lost ones with `kelson agents gone` or \
          `kelson members remove`. `--anyway` skips pending agents, which must then rejoin.",
    manual: Some("docs/operate/access.md#rotate-the-ca"),
};

pub(super) const BLOB_MISSING: Explanation = Explanation {
    cause: "An object refers to a digest that no majority of members stores. It was never \
            uploaded, or was garbage-collected after an hour without references.",
    fix: "Commit the file; content from git is stored automatically. Manual changes can refer \
          only to stored content.",
    manual: None,
};

pub(super) const NO_SUCH_VOLUME: Explanation = Explanation {
    cause: "No volume has this ID. It may have been deleted.",
    fix: "List volumes, including orphans, with `kelson volumes -A`.",
    manual: None,
};

pub(super) const VOLUME_OWNED: Explanation = Explanation {
    cause: "The volume belongs to an object, so deleting it would stop a task and destroy its \
            data. The error also rejects renaming a workload to a name that has leftover volumes, \
            which `kelson plan` cannot predict. The old workload keeps running.",
    fix: "`kelson volumes delete VOLUME` shows the owner, and `--yes` deletes it. For a rename, \
          choose another name or delete the leftover volumes. The rejected commit is retried \
          after 30 s, with backoff up to an hour, and a new commit immediately.",
    manual: None,
};

pub(super) const TRANSFER_REFUSED: Explanation = Explanation {
    cause: "No backup matches, the store cannot be read, the volume is in another move or \
            restore, or no eligible node has capacity for it and its tasks.",
    fix: "Check `kelson backup list` and `kelson volumes transfers`. The old and the new copy \
          both need disk and quota, so delete unneeded orphans.",
    manual: Some("docs/guides/backups.md#restore"),
};

pub(super) const BACKUP_REFUSED: Explanation = Explanation {
    cause: "No volume of the object has `backup`, its volumes have no data yet, or its store is \
            read-only.",
    fix: "Add `backup` and wait for the first task. For a shared Volume, name the Volume instead \
          of a workload that mounts it.",
    manual: Some("docs/guides/backups.md"),
};

pub(super) const NO_SUCH_SOURCE: Explanation = Explanation {
    cause: "No source has this name, or a new one has not been processed yet. With `-n`, only \
            sources that are declared in or deploy to that namespace are searched.",
    fix: "List names with `kelson source`. The last segment is enough if it is unique.",
    manual: None,
};

pub(super) const OVERRIDE_REFUSED: Explanation = Explanation {
    cause: "The override does not exist, the source has reached its override limit, or the \
            revision has not been healthy in the preceding environment.",
    fix: "Check active overrides with `kelson status`, and the health of environments with \
          `kelson source`.",
    manual: Some("docs/gitops/overrides.md"),
};

pub(super) const OWNED_BY_SOURCE: Explanation = Explanation {
    cause: "A source owns the object, and would undo a manual deletion or declaration.",
    fix: "Change it in git. Only orphans and sources from `kelson source add` can be removed \
          manually.",
    manual: None,
};

pub(super) const WOULD_UNDO: Explanation = Explanation {
    cause: "An unpin, pin, rollback or promotion would bring back a release that was rolled back, \
            or a resume would revert a manual change that is not in git.",
    fix: "Push the fix, and promote it if the environment has `after`. To proceed without one, \
          add `--anyway`.",
    manual: Some("docs/gitops/overrides.md"),
};

pub(super) const SECRET_REFUSED: Explanation = Explanation {
    cause: "The file was encrypted for other keys or under another name, or the key to drop is \
            the newest or is needed by a secret in use.",
    fix: "For a file, use the cluster that has its key, pass `--identity`, or overwrite it with \
          `kelson secret encrypt`. For a key, run `kelson secret rotate` in each repository, \
          commit, and wait for old tasks to stop. `--anyway` drops it immediately, and tasks that \
          need it cannot start.",
    manual: Some("docs/gitops/secrets.md"),
};

pub(super) const UPGRADE_REFUSED: Explanation = Explanation {
    cause: "The binary lacks a trusted signature or a version such as 1.2.3, is incomplete, or is \
            already stored with a later signature. Otherwise, the member has no pinned signer, or \
            a retry found no single Cluster object.",
    fix: "Sign the binary with the key in the message, and upload it again.",
    manual: Some("docs/gitops/upgrades.md"),
};

pub(super) const ROLLBACK_REFUSED: Explanation = Explanation {
    cause: "No earlier release is retained, the current rules forbid it, it was rolled back, or \
            there is no rollout to abort. `kelson rollback` also stops before it deletes an \
            object that the last change did not create.",
    fix: "Choose a release from `kelson rollout history` with `--to`, or revert the commit. \
          `--anyway` restores a release that was rolled back, and `--yes` accepts the deletions.",
    manual: Some("docs/gitops/overrides.md"),
};

pub(super) const CONFIG_REFUSED: Explanation = Explanation {
    cause: "An entry has an invalid name or field, lacks a required field, exceeds a limit, was \
            changed concurrently, or keeps a field that cannot be decrypted.",
    fix: "Correct the field in the message and run the command again. `kelson config set --help` \
          lists the fields.",
    manual: Some("docs/operate/tuning.md#cluster-configuration"),
};
