import { structuredPatch } from "diff";
import { useMemo } from "react";
import { ShowMore } from "./ShowMore";

interface Line {
  sign: string;
  text: string;
  before?: number;
  after?: number;
}

const TIMEOUT_MS = 200;
const CLASSES: Record<string, string> = { "+": "tone-ok", "-": "tone-bad", "": "tone-muted" };

function compare(oldText: string, newText: string): Line[] | undefined {
  const patch = structuredPatch("", "", oldText, newText, "", "", {
    context: 3,
    timeout: TIMEOUT_MS,
  });
  return patch?.hunks.flatMap((hunk, index) => {
    let { oldStart: before, newStart: after } = hunk;
    const lines = hunk.lines.map((line): Line => {
      const sign = line.charAt(0);
      return {
        sign,
        text: line.slice(1),
        before: " -".includes(sign) ? before++ : undefined,
        after: " +".includes(sign) ? after++ : undefined,
      };
    });
    return index > 0 ? [{ sign: "", text: "⋯" }, ...lines] : lines;
  });
}

/** A unified diff of two strings. */
export function TextDiff({ before, after }: { before: string; after: string }) {
  const lines = useMemo(() => compare(before, after), [before, after]);
  if (!lines) return <p className="change-note muted">There are too many changes to display.</p>;
  return (
    <div className="mono">
      <ShowMore items={lines} step={200}>
        {(line, position) => (
          <div key={position} className={`diff-line ${CLASSES[line.sign] ?? ""}`}>
            <span aria-hidden>{line.before}</span>
            <span aria-hidden>{line.after}</span>
            <span>{line.sign}</span>
            <pre>{line.text}</pre>
          </div>
        )}
      </ShowMore>
    </div>
  );
}
