import { AgentLink, TaskLink } from "@/components/links";
import { Message } from "@/components/Message";

const PARTS = /`[^`]*`|\b(?:agt|tsk)_\d+\b|(?:(?!\b(?:agt|tsk)_\d+\b)[^`])+|`/g;

/** A message whose task and agent IDs, outside of backquotes, are links. */
export function LinkedMessage({ text }: { text: string }) {
  return [...text.matchAll(PARTS)].map(({ 0: part, index }) => {
    if (/^agt_\d+$/.test(part)) return <AgentLink key={index} id={part} />;
    if (/^tsk_\d+$/.test(part)) return <TaskLink key={index} id={part} />;
    return <Message key={index} text={part} />;
  });
}
