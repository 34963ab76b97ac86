//! The causes and fixes of the diagnostics for a commit or the working tree.

use super::Explanation;

pub(super) const NOT_UTF8: Explanation = Explanation {
    cause: "A `.yaml` or `.yml` file is binary, or is neither UTF-8 nor UTF-16 with a byte \
            order mark. The position marks the first invalid byte.",
    fix: "Save it as UTF-8. If it is not a manifest, rename it or add it to `.kelsonignore`.",
    manual: None,
};

pub(super) const UNKNOWN_FIELD: Explanation = Explanation {
    cause: "The kind has no such field. Kelson rejects unknown fields so that typos cannot go \
            unnoticed.",
    fix: "Use the name in the hint. `kelson explain KIND` lists the fields, and `kelson schema` \
          prints them for editor completion.",
    manual: None,
};

pub(super) const SYNTAX: Explanation = Explanation {
    cause: "The usual causes are a missing space after a colon, an unquoted string that contains \
            a colon or `#`, an unclosed bracket or quote, inconsistent indentation and merge \
            conflict markers. Only the first syntax error of each document is reported.",
    fix: "Check the marked line and those before it, and quote strings.",
    manual: None,
};

pub(super) const TAB: Explanation = Explanation {
    cause: "YAML allows only spaces for indentation.",
    fix: "Indent with spaces. In `.editorconfig`, set `indent_style = space` for `*.yaml`.",
    manual: None,
};

pub(super) const DUPLICATE_KEY: Explanation = Explanation {
    cause: "A mapping repeats a key, and YAML parsers disagree about which value wins.",
    fix: "Remove one of the keys. The message locates the first.",
    manual: None,
};

pub(super) const TOO_BIG: Explanation = Explanation {
    cause: "A file exceeds 1 MiB, or a document exceeds 50,000 values or 64 nesting levels. These \
            limits stop one file from delaying the others.",
    fix: "Split it. Commit large content separately, and refer to it with `source` in \
          `run.files`.",
    manual: None,
};

pub(super) const EXPANSION: Explanation = Explanation {
    cause: "An alias is recursive, or a document or all aliases in a file expand to more than \
            50,000 values. Each 256 bytes of a string count as another value.",
    fix: "Write the values explicitly, or split the file.",
    manual: None,
};

pub(super) const UNSUPPORTED: Explanation = Explanation {
    cause: "Tags such as `!include`, and keys that are lists or mappings, mean different things \
            to different parsers. An unquoted `{{ name }}` is such a key.",
    fix: "Write the fields explicitly, and quote strings that contain braces.",
    manual: None,
};

pub(super) const AMBIGUOUS_SCALAR: Explanation = Explanation {
    cause: "YAML 1.1 and 1.2 read the value differently. Examples are `no`, `012`, `1e3`, \
            `12:30`, `1_000`, `~` and integers wider than 64 bits.",
    fix: "Quote strings, write numbers in plain digits, and use `true` or `false` for booleans.",
    manual: None,
};

pub(super) const PARSER_MISMATCH: Explanation = Explanation {
    cause: "YAML 1.1 and YAML 1.2 read the value differently, because of a Unicode line \
            separator (U+0085, U+2028 or U+2029), or of a string in brackets that starts with `?`.",
    fix: "Remove invisible characters, quote strings and write one field per line. If the error \
          remains, report a bug.",
    manual: None,
};

pub(super) const NOT_AN_OBJECT: Explanation = Explanation {
    cause: "The document is a list or a scalar. A manifest is a mapping with `apiVersion`, \
            `kind`, `metadata` and `spec`.",
    fix: "If the file is not a manifest, add it to `.kelsonignore` or move it out of the manifest \
          directory.",
    manual: None,
};

pub(super) const MISSING_FIELD: Explanation = Explanation {
    cause: "The marked mapping lacks a required field.",
    fix: "Add the field that the hint describes.",
    manual: None,
};

pub(super) const WRONG_TYPE: Explanation = Explanation {
    cause: "A value has the wrong type, such as a string instead of a number. Decimals in `env` \
            and `args` need quotes, because `1.1` and `1.10` are the same number.",
    fix: "Use the form in the hint.",
    manual: None,
};

pub(super) const API_VERSION: Explanation = Explanation {
    cause: "The document is for another version or tool, such as Docker Compose or Kustomize. It \
            is not validated further.",
    fix: "Use `apiVersion: kelson/v1`. Move other tools' files out of the manifest directory, or \
          list them in `.kelsonignore`, which uses `.gitignore` syntax.",
    manual: None,
};

pub(super) const UNKNOWN_KIND: Explanation = Explanation {
    cause: "The kind is not built in, and no Framework in this or an earlier commit provides it.",
    fix: "Correct the name or add the Framework. `kelson frameworks` lists the available kinds.",
    manual: None,
};

pub(super) const BAD_NAME: Explanation = Explanation {
    cause: "Object and port names have 1 to 63 characters from `a-z`, `0-9` and `-`. A namespace \
            is up to eight names separated by `/`. The hint gives the rules for variables and \
            labels.",
    fix: "Choose a valid name. By default, renaming creates a new object and prunes the old one.",
    manual: None,
};

pub(super) const BAD_QUANTITY: Explanation = Explanation {
    cause: "A quantity is out of range, or its unit is missing, unknown or ambiguous.",
    fix: "Add or correct the unit. For `512m` of memory, write `512Mi` (binary) or `512M` \
          (decimal).",
    manual: Some("docs/reference/syntax.md#quantities"),
};

pub(super) const BAD_VALUE: Explanation = Explanation {
    cause: "The value is out of range, too long, empty or not an allowed option, or a priority \
            exceeds its namespace's maximum.",
    fix: "Use a value that the message allows. For a priority above 0, raise `spec.maxPriority` \
          in the Namespace.",
    manual: None,
};

pub(super) const EXACTLY_ONE: Explanation = Explanation {
    cause: "Exactly one of several fields must be set. For example, a check needs `http`, `tcp`, \
            `grpc` or `command`.",
    fix: "Set one of the fields and remove the others.",
    manual: None,
};

pub(super) const DUPLICATE_OBJECT: Explanation = Explanation {
    cause: "Two documents have the same kind, namespace and name. Neither is applied, and running \
            tasks are unaffected.",
    fix: "Remove or rename one. When you move a manifest, delete the old file in the same commit.",
    manual: None,
};

pub(super) const MISSING_FILE: Explanation = Explanation {
    cause: "A referenced file is not in the commit, exceeds 64 MiB, or is a link or a Git LFS \
            pointer. Paths resolve from the repository root, then from the manifest's directory. \
            Only `run.files` accepts a directory.",
    fix: "Correct the path, or check `.gitignore` and commit the file. Shrink a component with a \
          release build or `wasm-tools strip`, and download other large files at run time.",
    manual: None,
};

pub(super) const DIGEST_MISMATCH: Explanation = Explanation {
    cause: "The committed file does not match the manifest's `digest`.",
    fix: "If the file is correct, use the digest in the message. You can also omit `digest`, \
          because the commit pins the file.",
    manual: None,
};

pub(super) const BAD_PATH: Explanation = Explanation {
    cause: "The path is absolute, does not end with a name, escapes with `..`, enters `.git` or \
            contains a backslash.",
    fix: "Commit the file, and use a path relative to the repository root or the manifest.",
    manual: None,
};

pub(super) const REJECTED: Explanation = Explanation {
    cause: "The manifest matches the schema but breaks a rule of the task template or its \
            framework, such as a check on an undeclared port. For a Framework, the new component \
            is unusable and the previous one stays active.",
    fix: "Correct the field at the start of the message.",
    manual: None,
};

pub(super) const UNREADABLE_FILE: Explanation = Explanation {
    cause: "The entry is a symbolic link, submodule, nested repository or Git LFS pointer, has a \
            non-UTF-8 name, or exceeds the size or file count limit. While a live object's only \
            manifest is behind a link, the source prunes nothing; Kelson looks for it in the \
            first 16 links and 4 MiB. An unusable `.kelsonignore` leaves the objects of its \
            directory unchanged.",
    fix: "Commit a regular file. Move other files out of the manifest directory, or add them to \
          `.kelsonignore`.",
    manual: None,
};

pub(super) const TOO_MANY_ERRORS: Explanation = Explanation {
    cause: "The commit has more than 1,000 errors. The first 999 are listed.",
    fix: "Fix those to see the rest. Look for a shared cause, such as an unrelated directory or a \
          missing framework.",
    manual: None,
};

pub(super) const BAD_SECRET: Explanation = Explanation {
    cause: "A secret cannot be delivered to a task, or would be exposed. Running tasks are \
            unaffected.",
    fix: "The message names one of these cases:\n\
          - Not encrypted: run `kelson secret encrypt NAME`. Change a committed value, because it \
          remains in git history.\n\
          - Encrypted for other keys: add the output of `kelson secret keys --public` to \
          `secrets/recipients`, and remove the keys of lost clusters. Then encrypt again, or run \
          `kelson secret rotate` with a cluster or an `--identity` that can decrypt it. Pass \
          other listed keys with `--also KEY`.\n\
          - Corrupt, copied or renamed: run `kelson secret encrypt NAME -n NAMESPACE`.\n\
          - No `.value` or `.command` file: provide it on every member. No commit is needed.\n\
          - Used in arguments, which other users can see: read the variable or a file instead.",
    manual: Some("docs/gitops/secrets.md"),
};

pub(super) const TOO_MUCH_DRIFT: Explanation = Explanation {
    cause: "Drift exceeds 10,000 items or 2 MiB, and the rest is only counted. `lifecycle.drift: \
            enforce` also corrects unlisted drift.",
    fix: "Revert or commit the listed changes. `kelson status` shows every object that is out of \
          sync.",
    manual: None,
};

pub(super) const SUSPICIOUS_VALUE: Explanation = Explanation {
    cause: "This warning does not affect the exit code. It reports a likely mistake, such as:\n\
            - a `command` that contains arguments, or a variable where it is not expanded\n\
            - a manifest that is empty, or is skipped because of its file extension\n\
            - a patch key without a value, or an overlay inside a base directory\n\
            - a typo in `dependsOn`, `with`, `without`, `after` or a Policy's `match.kinds`\n\
            - a Policy that compares quantities as strings\n\
            - in a plan, an unfinished move between sources, a quota below current usage, a \
            commit that awaits promotion, or a changed declaration, which does not wait\n\
            - a failing notification receiver, or rewritten history with `forcePush: warn`",
    fix: "Follow the hint. Put a command's arguments in `args`, or use `sh -c`. Reduce usage \
          before you lower a quota, because `enforceLimit: true` evicts tasks.",
    manual: None,
};

pub(super) const OVERCOMMITTED: Explanation = Explanation {
    cause: "The guarantees of child namespaces exceed the parent's guarantee or limit, or \
            reservations, including those of descendants, exceed a namespace's limit. The \
            previous settings stay active.",
    fix: "Reduce the guarantees or reservations, or raise the parent's guarantee or limit.",
    manual: Some("docs/concepts/namespaces.md"),
};

pub(super) const BEYOND_RIGHTS: Explanation = Explanation {
    cause: "The file is rejected because a manifest:\n\
            - uses a namespace or kind outside its source's permissions, or depends on such a \
            namespace\n\
            - gives a Source, Environment or Framework more permissions than its source has\n\
            - sets `hostPath` or `sandbox: none` without `may.hostAccess`\n\
            - declares a Source that reads the members' disks, uses their key or is outside \
            `may.urls`",
    fix: "Move the manifest, or extend `spec.may` of the source in the message, which may be an \
          ancestor. Source, Environment, Policy, Framework, Namespace, Cluster, AgentPool and \
          Route must be allowed by name. `may.dependOn` allows dependencies without write access.",
    manual: Some("docs/gitops/sources.md#source-permissions"),
};

pub(super) const BAD_OVERLAY: Explanation = Explanation {
    cause: "An overlay is missing or duplicated, a base is missing, a variable is undefined or \
            unused, or an image or patch matches nothing. The source stops pruning. If the bases \
            are unknown, plain manifests are blocked too.",
    fix: "Correct the reported positions, and check with `kelson render --overlay NAME`. A JSON \
          patch cannot replace a field that the base leaves to its default; use `merge`.",
    manual: Some("docs/gitops/overlays.md"),
};

pub(super) const POLICY_DENIES: Explanation = Explanation {
    cause: "A Policy's rule, possibly from another source, is false or cannot be evaluated. The \
            whole file, or the manual change, is rejected. Running tasks are unaffected.",
    fix: "Change the object or the Policy. Guard optional fields with `has()`, or narrow `match`.",
    manual: Some("docs/gitops/policies.md"),
};

pub(super) const POLICY_WARNS: Explanation = Explanation {
    cause: "A Policy's rule with `action: warn` is false or cannot be evaluated. This blocks \
            nothing and does not affect the exit code.",
    fix: "Change the object as the message describes, in case the Policy is enforced later.",
    manual: Some("docs/gitops/policies.md"),
};

pub(super) const CYCLE: Explanation = Explanation {
    cause: "`metadata.lifecycle.dependsOn` forms a cycle, possibly through a later wave or a \
            hook. Every object in the cycle keeps its previous specification.",
    fix: "Remove a dependency, or move it to an earlier wave. Programs that depend on each other \
          must be able to start independently.",
    manual: Some("docs/gitops/release.md"),
};

pub(super) const UNSIGNED: Explanation = Explanation {
    cause: "The signature is missing, invalid or not from `verify.signers`, or the leader lacks \
            `ssh-keygen` or `gpg`. With `verify.mode: warn`, the revision is still applied.",
    fix: "Add trusted authors' keys to `verify.signers`, and have them sign commits. Once the \
          warnings stop, use the mode `head` or `strict`.",
    manual: Some("docs/gitops/remotes.md#signed-commits"),
};

pub(super) const REPEATED_DRIFT: Explanation = Explanation {
    cause: "An object drifted again after five corrections, often because of an external \
            autoscaler. Each can cause a rollout, so Kelson backs off. Commits still apply. At \
            most 20 objects are reported; `kelson drift` lists the rest.",
    fix: "Delegate the field with `lifecycle.ignore`, keep the change for now with `kelson \
          suspend`, or stop the writer and run `kelson drift revert`.",
    manual: Some("docs/gitops/overrides.md#backoff-for-repeated-changes"),
};

pub(super) const VOLUME_LEFT: Explanation = Explanation {
    cause: "The plan renames or removes a volume, or deletes or moves its object. A new volume \
            starts empty, and the old one keeps its data and disk space. The revision is held.",
    fix: "Keep the volume's `name`; changing `path` or `size` preserves data. If you mean it, run \
          `kelson confirm`, and later `kelson volumes delete`. If the commit is already applied, \
          restore the old name to reattach the data.",
    manual: Some("docs/gitops/destructive-changes.md"),
};

pub(super) const OLDER_NOT_PROMOTED: Explanation = Explanation {
    cause: "The preceding environment runs a commit older than the last promoted one, usually \
            because a branch or tag moved back, or their order is unknown. This environment keeps \
            its revision.",
    fix: "Run `kelson promote ENVIRONMENT` to roll back here too. Otherwise, the next commit is \
          promoted normally.",
    manual: Some("docs/gitops/overlays.md#promotion"),
};

pub(super) const DOWNLOAD_FAILED: Explanation = Explanation {
    cause: "An image, artifact or component of the new version cannot be resolved or downloaded. \
            The object stays as it is. Others are applied, unless they are ordered after it or \
            the source has `apply: atomic`.",
    fix: "Correct the manifest, or push the image; the download is retried at least every 30 s. \
          If one agent is the cause, repair or drain it.",
    manual: Some("docs/guides/containers.md#registry-outages"),
};

pub(super) const SECURITY_VIOLATION: Explanation = Explanation {
    cause: "A task or init step breaks a `spec.security` rule of its namespace or an ancestor, or \
            lacks a grant.",
    fix: "Change the field in the hint, or ask an administrator to edit the Namespace in the \
          message. A child namespace cannot override the rule.",
    manual: Some("docs/concepts/isolation.md#namespace-security"),
};

pub(super) const BAD_ROUTE: Explanation = Explanation {
    cause: "A Route has a malformed value, sets fields that exclude each other, or uses a host or \
            TCP port that overlaps one of another namespace.",
    fix: "Follow the hint. To move a host between namespaces, remove it from the old Route first, \
          or in the same commit if one source has both.",
    manual: Some("docs/networking/ingress.md"),
};

pub(super) const NO_BACKEND: Explanation = Explanation {
    cause: "This warning reports a Route to a workload or TCP port that its namespace lacks. A \
            rule without a backend responds with 503. Unlike `kelson plan`, `kelson validate` \
            does not see other sources.",
    fix: "Correct `service` or `port`, declare the workload, or remove the rule. `port` is a \
          name, not a number.",
    manual: Some("docs/networking/ingress.md"),
};

pub(super) const UNREADABLE_REVISION: Explanation = Explanation {
    cause: "The leader cannot read a revision for a diff or plan in the web UI: the repository is \
            unreachable, or the commit lacks the manifest directory or a required signature. \
            Syncing is unaffected.",
    fix: "Check `kelson source`. To review an unsigned commit, run `kelson plan --ref COMMIT` in \
          a clone.",
    manual: None,
};

pub(super) const BAD_NETWORK: Explanation = Explanation {
    cause: "The whole revision is rejected, and nothing changes, because:\n\
            - the task range is invalid, too small, or overlaps the virtual IPs or a node's \
            address\n\
            - a node cannot provide the requested encryption\n\
            - two Clusters set `network`\n\
            - a DNS alias is the name or alias of another workload in its namespace",
    fix: "Follow the hint. One commit can move an alias between workloads.",
    manual: Some("docs/networking/task-network.md"),
};

pub(super) const IMAGE_NOT_UPDATED: Explanation = Explanation {
    cause: "This warning says why the leader does not commit a new version of an image with \
            `track`. For example, the registry or the git host refuses, the version was rolled \
            back or is unsigned, or its pull request is not merged. Syncing is unaffected.",
    fix: "Follow the hint. Kelson checks again by itself, and immediately after \
          `kelson source fetch`.",
    manual: Some("docs/gitops/images.md"),
};

pub(super) const UPGRADE_CHANGE: Explanation = Explanation {
    cause: "`kelson plan` ran with a newer binary than the cluster's. The warning lists the \
            objects that one change of the new release affects, and does not affect the exit \
            code.",
    fix: "If an object depends on the old behaviour, follow the hint before you upgrade: changes \
          to ports, isolation, init steps and volumes begin as each agent is upgraded. The \
          warning ends when the cluster version rises, so keep the list. `CHANGELOG.md` has the \
          details.",
    manual: Some("docs/operate/upgrade.md"),
};
