import type { Schemas } from "@/api/client";
import { Author } from "./Author";
import { Value } from "./Value";

export function DriftFields({ item }: { item: Schemas["DriftRow"] }) {
  return (
    <table className="change-fields">
      <thead>
        <tr>
          <th>Field</th>
          <th>{item.plane === "specification" ? "In git" : "Expected"}</th>
          <th>{item.state === "open" ? "Live" : "Was"}</th>
          <th>Changed by</th>
        </tr>
      </thead>
      <tbody>
        {item.fields.map((field) => (
          <tr key={field.path}>
            <td className="mono">{field.path}</td>
            <td>
              <Value value={field.desired} tone="ok" />
            </td>
            <td>
              <Value value={field.live} tone={item.state === "open" ? "bad" : "muted"} />
            </td>
            <td>
              <Author by={field.changedBy ?? item.changedBy} />
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}
