/** A message from the API, with its backquoted spans set as code. Nothing else is interpreted. */
export function Message({ text }: { text: string | null | undefined }) {
  return Array.from((text ?? "").matchAll(/`([^`]+)`|[^`]+|`/g), (match) =>
    match[1] ? <code key={match.index}>{match[1]}</code> : match[0],
  );
}
