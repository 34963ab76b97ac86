import type { Schemas } from "@/api/client";
import { isTransient } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Card } from "@/components/Card";
import { Loaded } from "@/components/Loaded";
import { Notice } from "@/components/Notice";
import { Page } from "@/components/Page";
import { StateBadge } from "@/components/StateBadge";
import { type Column, Table } from "@/components/Table";
import { count, humanize } from "@/format";

type Member = Schemas["MemberRow"];

const COLUMNS: Column<Member>[] = [
  {
    header: "Member",
    cell: ({ id, name }) => (
      <>
        <strong>{name}</strong> <span className="entity-id">{id}</span>
      </>
    ),
  },
  { header: "State", cell: ({ state }) => <StateBadge state={state} /> },
  { header: "Role", cell: ({ role }) => humanize(role) },
  { header: "Address", wide: true, cell: ({ address }) => <span className="mono">{address}</span> },
  { header: "Version", wide: true, cell: ({ version }) => version ?? "–" },
  {
    header: "Log index",
    align: "end",
    wide: true,
    cell: ({ index }) => (index === null ? "–" : count(index)),
  },
  {
    header: "Entries behind",
    align: "end",
    wide: true,
    cell: ({ lag }) => (lag === null ? "–" : count(lag)),
  },
];

function Quorum({ members }: { members: Member[] }) {
  const voters = members.filter(({ role }) => role === "voter");
  const reachable = voters.filter(({ state }) => state !== "unreachable").length;
  const majority = Math.floor(voters.length / 2) + 1;
  if (voters.length === 1) {
    return (
      <Notice tone="info" title="One voter">
        Scheduling pauses while it is down. Run three members for high availability.
      </Notice>
    );
  }
  const spare = reachable - majority;
  return (
    <Notice
      tone={spare > 0 && reachable === voters.length ? "ok" : "warn"}
      title={`${reachable} of ${voters.length} voters are reachable`}
    >
      A quorum needs {majority}. The cluster tolerates{" "}
      {spare > 0 ? count(spare, "more failure") : "no further failure"}.
    </Notice>
  );
}

export function MembersPage() {
  // Reachability and lag are not in the replicated state.
  const fromLeader = useApi("/v1/members", {}, { pollMs: 2000 });
  const leaderless = isTransient(fromLeader.failureReason ?? fromLeader.error);
  const local = useApi("/v1/members", { stale: true }, { enabled: leaderless, pollMs: 2000 });
  return (
    <Page
      title="Members"
      subtitle="The kernel members, which replicate the cluster's state with Raft."
    >
      <Loaded query={leaderless && local.data ? local : fromLeader}>
        {({ items }) => (
          <>
            {leaderless ? (
              <Notice tone="bad" title="The leader is not responding">
                This is the last known membership. Tasks keep running, but scheduling needs a
                majority of the voters.
              </Notice>
            ) : (
              <Quorum members={items} />
            )}
            <Card flush>
              <Table
                label="Members"
                rows={items}
                columns={COLUMNS}
                rowKey={(member) => member.id}
              />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}
