export function Skeleton() {
  return (
    <div className="skeleton" role="progressbar" aria-label="Loading" aria-busy="true">
      <span />
      <span />
      <span />
    </div>
  );
}
