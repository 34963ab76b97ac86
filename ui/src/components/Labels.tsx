export function Labels({ labels }: { labels: Record<string, unknown> | null | undefined }) {
  return (
    <span className="labels">
      {Object.entries(labels ?? {}).map(([name, value]) => (
        <code key={name}>{`${name}=${value}`}</code>
      ))}
    </span>
  );
}
