import { StateBadge } from "@/components/StateBadge";

interface Props {
  state: string;
  draining: boolean | undefined;
  cordoned: boolean | undefined;
}

/** Shows why a ready agent accepts no tasks. */
export function AgentState({ state, draining, cordoned }: Props) {
  const restriction = draining ? "draining" : cordoned && "cordoned";
  return <StateBadge state={(state === "ready" && restriction) || state} />;
}
