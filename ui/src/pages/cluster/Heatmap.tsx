import { type KeyboardEvent, type PointerEvent, useCallback, useMemo, useState } from "react";
import { useLocation } from "wouter";
import { count } from "@/format";
import { scoped } from "@/shell/useNamespace";
import { AgentTile } from "./AgentTile";
import type { Changes, MapAgent } from "./mapTypes";
import { type Shade, shadeOf } from "./shades";

const GAP = 2;
const PREVIEW_WIDTH = 300;

interface Props {
  agents: MapAgent[];
  changes: Changes | undefined;
  /** The distance between cells, in pixels. */
  pitch: number;
}

/** Problems are diamonds, so that they differ by more than colour. */
function cell(index: number, columns: number, pitch: number, shade?: Shade): string {
  const [x, y] = [(index % columns) * pitch, Math.floor(index / columns) * pitch];
  const size = pitch - GAP;
  const half = size / 2;
  return shade === "unhealthy" || shade === "stops"
    ? `M${x + half} ${y}l${half} ${half} ${-half} ${half} ${-half} ${-half}z`
    : `M${x} ${y}h${size}v${size}h${-size}z`;
}

/** One cell per agent. Cells of a colour share one path, so the DOM stays small. */
export function Heatmap({ agents, changes, pitch }: Props) {
  const [, navigate] = useLocation();
  const [width, setWidth] = useState(0);
  const [active, setActive] = useState(-1);
  const measure = useCallback((element: HTMLDivElement) => {
    const observer = new ResizeObserver(() => setWidth(element.clientWidth));
    observer.observe(element);
    setWidth(element.clientWidth);
    return () => observer.disconnect();
  }, []);
  const columns = Math.floor(width / pitch);
  const paths = useMemo(() => {
    const byShade = new Map<Shade, string>();
    for (const [index, agent] of columns > 0 ? agents.entries() : []) {
      const shade = shadeOf(agent, changes);
      byShade.set(shade, (byShade.get(shade) ?? "") + cell(index, columns, pitch, shade));
    }
    return [...byShade];
  }, [agents, changes, columns, pitch]);

  function point({ currentTarget, clientX, clientY }: PointerEvent) {
    const { left, top } = currentTarget.getBoundingClientRect();
    const column = Math.min(Math.floor((clientX - left) / pitch), columns - 1);
    setActive(Math.floor((clientY - top) / pitch) * columns + column);
  }

  function move(event: KeyboardEvent) {
    if (event.key === "Escape") setActive(-1);
    const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[event.key];
    if (step === undefined || event.altKey) return;
    event.preventDefault();
    setActive(Math.max(0, Math.min(active + step, agents.length - 1)));
  }

  const agent = agents[active];
  const preview = {
    width: PREVIEW_WIDTH,
    left: Math.max(0, Math.min((active % columns) * pitch, width - PREVIEW_WIDTH)),
    top: (Math.floor(active / columns) + 1) * pitch + 2 * GAP,
  };
  return (
    <div className="heatmap" ref={measure}>
      <button
        type="button"
        aria-label={`Map of ${count(agents.length, "agent")}. Arrow keys select one, Enter opens it.`}
        onPointerMove={point}
        onPointerDown={point}
        onMouseLeave={() => setActive(-1)}
        onFocus={() => setActive((index) => Math.max(index, 0))}
        onBlur={() => setActive(-1)}
        onKeyDown={move}
        onClick={() => agent && navigate(scoped(`/agents/${agent.id}`))}
      >
        <svg aria-hidden="true" height={columns && Math.ceil(agents.length / columns) * pitch}>
          {paths.map(([shade, path]) => (
            <path key={shade} className={`shade-${shade}`} d={path} />
          ))}
          {agent && <path className="heatmap-cursor" d={cell(active, columns, pitch)} />}
        </svg>
      </button>
      <span className="visually-hidden" aria-live="polite">
        {agent && `${agent.name}, ${agent.state}, CPU ${agent.cpu}%, memory ${agent.memory}%`}
      </span>
      {agent && (
        <div className="heatmap-preview" style={preview} inert>
          <AgentTile agent={agent} change={changes?.get(agent.id)} />
        </div>
      )}
    </div>
  );
}
