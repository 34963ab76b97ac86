import { graphlib, layout } from "@dagrejs/dagre";
import { useId, useMemo } from "react";
import { Link } from "wouter";
import type { Schemas } from "@/api/client";
import { Card } from "@/components/Card";
import { type ObjectKey, objectHref, objectId } from "@/components/links";
import { ScrollArea } from "@/components/ScrollArea";
import { toneOf } from "@/components/StateBadge";
import { ToneIcon } from "@/components/ToneIcon";
import { humanize } from "@/format";

type Graph = Schemas["DependencyGraph"];
type Point = { x: number; y: number };

const NODE = { width: 164, height: 56 };

function arrange({ nodes, edges }: Graph) {
  const graph = new graphlib.Graph({ multigraph: true });
  graph.setGraph({ rankdir: "LR", nodesep: 16, ranksep: 28, marginx: 4, marginy: 4 });
  for (const { object } of nodes) graph.setNode(objectId(object), { ...NODE });
  const links = edges.map(({ from, to, when }, index) => {
    const edge = { v: objectId(from), w: objectId(to), name: String(index) };
    graph.setEdge(edge, { width: 64, height: 16, labelpos: "c" });
    return { edge, label: when ?? "dependsOn" };
  });
  layout(graph);
  const { width, height } = graph.graph();
  return {
    size: { width, height },
    nodes: nodes
      .map((node) => ({ ...node, at: graph.node(objectId(node.object)) as Point }))
      .sort((a, b) => a.at.x - b.at.x || a.at.y - b.at.y),
    links: links.map((link) => ({
      ...link,
      route: graph.edge(link.edge) as Point & { points: Point[] },
    })),
  };
}

export function DependencyGraph({ graph, current }: { graph: Graph; current: ObjectKey }) {
  const arrow = useId();
  const { size, nodes, links } = useMemo(() => arrange(graph), [graph]);
  const description = graph.edges.map(({ from, to }) => `${to.name} waits for ${from.name}`);
  return (
    <Card
      title="Dependencies"
      actions={graph.truncated && <span className="muted">The nearest {nodes.length} objects</span>}
    >
      <ScrollArea label="Dependency graph" className="graph">
        <div style={size}>
          <svg {...size} role="img" aria-label={description.join("; ")}>
            <marker id={arrow} markerWidth={6} markerHeight={6} refX={6} refY={3} orient="auto">
              <path d="M0 0L6 3L0 6z" />
            </marker>
            {links.map(({ edge, label, route }) => (
              <g key={edge.name}>
                <polyline
                  points={route.points.map(({ x, y }) => `${x},${y}`).join(" ")}
                  markerEnd={`url(#${arrow})`}
                />
                <text x={route.x} y={route.y - 7}>
                  {label}
                </text>
              </g>
            ))}
          </svg>
          {nodes.map(({ object, status, at }) => {
            const isLocal = object.namespace === current.namespace;
            const health = status?.health ?? (isLocal ? "Missing" : "Unknown");
            return (
              <Link
                key={objectId(object)}
                href={objectHref(object)}
                title={status?.message ?? undefined}
                aria-current={objectId(object) === objectId(current)}
                style={{ ...NODE, left: at.x, top: at.y }}
              >
                <span>
                  <ToneIcon tone={toneOf(health)} size={14} /> {object.name}
                </span>
                <span className="muted">
                  {object.kind} · {isLocal ? humanize(status?.reason ?? health) : object.namespace}
                </span>
              </Link>
            );
          })}
        </div>
      </ScrollArea>
    </Card>
  );
}
