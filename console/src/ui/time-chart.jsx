// A chart of values over time. Its legend has the newest values as text, or those under the pointer.

import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { clock, time } from "../format.js";
import { hue, Panel } from "./parts.jsx";
import { useTheme } from "./theme.jsx";

const HEIGHT = 140;
const MEASURED_HEIGHT = 280;
const DAY_MS = 86_400_000;
const POWERS_OF_TWO = Array.from({ length: 53 }, (_, power) => 2 ** power);

/** The label of a tick, of which the next one is `step` later. Midnight has its day instead of its time. */
function tickLabel(tick, step) {
  const [, month, day, year] = new Date(tick).toDateString().split(" ");
  if (step >= 28 * DAY_MS) return `${month} ${year}`;
  if (step >= DAY_MS || clock(tick) === "00:00:00") return `${month} ${Number(day)}`;
  return clock(tick).slice(0, step < 60_000 ? 8 : 5);
}

/** A canvas cannot use the variables of the style sheet, so the colours are read from the elements around it. */
function plotOptions(element, { format, binary, isMeasured, height }, onPoint) {
  const { color, borderColor, fontFamily } = getComputedStyle(element);
  const strokes = [...element.parentNode.querySelectorAll(".swatch")].map(
    (swatch) => getComputedStyle(swatch).backgroundColor,
  );
  const axis = { stroke: color, font: `11px ${fontFamily}`, ticks: { show: false } };
  const times = (_plot, ticks, _axis, _space, step) => ticks.map((tick) => tickLabel(tick, step));
  return {
    width: element.clientWidth,
    height,
    ms: 1,
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, sync: { key: "time" } },
    hooks: { setCursor: [(plot) => onPoint(plot.cursor.idx)] },
    scales: isMeasured ? {} : { y: { range: (_plot, _min, max) => [0, max * 1.15 || 1] } },
    axes: [
      { ...axis, size: 22, space: 80, grid: { show: false }, values: times },
      {
        ...axis,
        size: 58,
        grid: { stroke: borderColor, width: 1 },
        values: (_plot, ticks) => ticks.map(format),
        ...(binary && { incrs: POWERS_OF_TWO }),
      },
    ],
    series: [
      {},
      ...strokes.map((stroke) => ({
        stroke,
        width: 1.75,
        ...(isMeasured ? { spanGaps: true } : { fill: stroke.replace(")", ", 0.08)"), points: { show: false } }),
      })),
    ],
  };
}

/**
 * `series` maps columns of `metrics` to their labels. `binary` puts the grid at powers of two. `isMeasured` is for a
 * user's values, which may be negative or far from zero, and may come at different times.
 * @param {{title: string, series: object, format: Function, binary?: boolean, isMeasured?: boolean, metrics: object}} props
 */
export function TimeChart({ title, series, format, binary, isMeasured, metrics }) {
  const height = isMeasured ? MEASURED_HEIGHT : HEIGHT;
  const [element, plot] = [useRef(), useRef()];
  const [pointed, setPointed] = useState(null);
  const theme = useTheme();
  const columns = ["time", ...Object.keys(series)].map((name) => metrics[name]);
  useEffect(() => {
    const chart = (plot.current = new uPlot(
      plotOptions(element.current, { format, binary, isMeasured, height }, setPointed),
      columns,
      element.current,
    ));
    const observer = new ResizeObserver(([{ contentRect }]) => chart.setSize({ width: contentRect.width, height }));
    observer.observe(element.current);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, [theme]);
  useEffect(() => {
    plot.current.setData(columns);
  }, [metrics]);
  return (
    <Panel title={title} tools={metrics.time[pointed] && <span class="muted">{time(metrics.time[pointed])}</span>}>
      <div class="figures">
        {Object.entries(series).map(([name, label], index) => (
          <span>
            <strong>{format(metrics[name].at(pointed ?? -1))}</strong> <span class={`swatch ${hue(index)}`} /> {label}
          </span>
        ))}
      </div>
      <div class="plot" ref={element} role="img" aria-label={`${title} over time`} style={{ height: `${height}px` }} />
    </Panel>
  );
}
