import "uplot/dist/uPlot.min.css";
import { useEffect, useRef, useState } from "react";
import uPlot from "uplot";
import { Card } from "@/components/Card";
import { bytes, cpus } from "@/format";
import { token, useTheme } from "@/shell/theme";
import type { Sample } from "./useSamples";

const HEIGHT = 220;
const RESOURCES = {
  cpu: { title: "CPU", format: cpus, ticks: {} },
  memory: {
    title: "Memory",
    format: bytes,
    ticks: { incrs: Array.from({ length: 50 }, (_, power) => 2 ** power) },
  },
};

interface Props {
  resource: keyof typeof RESOURCES;
  samples: Sample[];
}

function clock(seconds: number): string {
  return new Date(seconds * 1000).toLocaleTimeString("en", { hourCycle: "h23" });
}

function options(resource: Props["resource"], width: number): uPlot.Options {
  const { format, ticks } = RESOURCES[resource];
  const axis = {
    stroke: token("--muted"),
    font: `11px ${token("--font")}`,
    grid: { stroke: token("--border"), width: 1 },
    ticks: { show: false },
  };
  // Without a cursor, the legend shows the latest sample.
  const legend =
    (print: (value: number) => string): uPlot.Series.Value =>
    (plot, _, series, index) => {
      const value = plot.data[series]?.at(index ?? -1);
      return typeof value === "number" ? print(value) : "–";
    };
  return {
    width,
    height: HEIGHT,
    cursor: { y: false, drag: { x: false }, sync: { key: "usage" } },
    scales: {
      x: {
        range: ({ data: [times] }) => {
          const end = times.at(-1) ?? 0;
          return [Math.min(times[0] ?? 0, end - 20), end];
        },
      },
      y: { range: (_plot, _min, max) => [0, max * 1.1 || 1] },
    },
    axes: [
      { ...axis, size: 28, space: 90, values: (_, splits) => splits.map(clock) },
      { ...axis, ...ticks, size: 60, values: (_, splits) => splits.map(format) },
    ],
    series: [
      { label: "Time", value: legend(clock) },
      {
        label: "Used",
        stroke: token("--info-fill"),
        fill: `${token("--info-fill")}26`,
        width: 2,
        value: legend(format),
      },
      {
        label: "Requested",
        stroke: token("--muted"),
        dash: [5, 4],
        points: { show: false },
        value: legend(format),
      },
    ],
  };
}

function Plot({ resource, samples }: Props) {
  const host = useRef<HTMLElement>(null);
  const [plot, setPlot] = useState<uPlot>();
  useEffect(() => {
    const element = host.current;
    if (!element) return;
    const created = new uPlot(options(resource, element.clientWidth), [[], [], []], element);
    const observer = new ResizeObserver(() =>
      created.setSize({ width: element.clientWidth, height: HEIGHT }),
    );
    observer.observe(element);
    setPlot(created);
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [resource]);
  useEffect(() => {
    plot?.setData([
      samples.map(({ at }) => at),
      samples.map((sample) => sample[resource].used),
      samples.map((sample) => sample[resource].requested),
    ]);
  }, [plot, resource, samples]);
  return (
    <figure ref={host} className="chart" aria-label={`${RESOURCES[resource].title} over time`} />
  );
}

export function Chart(props: Props) {
  // A canvas does not follow CSS, so each theme gets a new plot.
  return (
    <Card title={RESOURCES[props.resource].title}>
      <Plot key={useTheme()} {...props} />
    </Card>
  );
}
