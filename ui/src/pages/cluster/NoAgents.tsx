import { Empty } from "@/components/Empty";

export function NoAgents({ filtered }: { filtered?: boolean }) {
  if (filtered) return <Empty title="No agents match">Change or clear the filters.</Empty>;
  return (
    <Empty title="No agents">
      Create a token with <code>kelson token create --role agent</code>, then run{" "}
      <code>kelson agent join</code> on each node.
    </Empty>
  );
}
