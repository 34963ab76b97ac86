import { Meter } from "@/components/Meter";
import { parseQuantity } from "@/format";
import { quantity, resourceLabel } from "./quantities";
import "./resourceMeter.css";

interface Props {
  resource: string;
  used: Record<string, string>;
  /** A capacity or a quota. A resource that it omits is unlimited. */
  limit: Record<string, string>;
}

export function ResourceMeter({ resource, used, limit }: Props) {
  const [value, max] = [used[resource], limit[resource]];
  // Rounded up as on the map, after removing floating-point error.
  const percent = Math.ceil(Math.fround((100 * parseQuantity(value)) / (parseQuantity(max) || 1)));
  return (
    <div className="resource-meter">
      {quantity(resource, value)}
      {max !== undefined && (
        <>
          <span className="muted"> of {quantity(resource, max)}</span>
          <Meter label={`${resourceLabel(resource)} requested`} value={percent} max={100} />
        </>
      )}
    </div>
  );
}
