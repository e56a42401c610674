// A chart of values over time. Its legend has the newest values as text, or those under the pointer.

import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { clock } from "../format.js";
import { hue, Panel } from "./parts.jsx";
import { useTheme } from "./theme.jsx";

const HEIGHT = 140;
const POWERS_OF_TWO = Array.from({ length: 53 }, (_, power) => 2 ** power);

/** A canvas cannot use the variables of the style sheet, so the colours are read from the elements around it. */
function plotOptions(element, { format, binary }, onPoint) {
  const { color, borderColor, fontFamily } = getComputedStyle(element);
  const strokes = [...element.parentNode.querySelectorAll(".swatch")].map(
    (swatch) => getComputedStyle(swatch).backgroundColor,
  );
  const axis = { stroke: color, font: `11px ${fontFamily}`, ticks: { show: false } };
  const times = (_plot, ticks, _axis, _space, step) => ticks.map((tick) => clock(tick).slice(0, step < 60_000 ? 8 : 5));
  return {
    width: element.clientWidth,
    height: HEIGHT,
    ms: 1,
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, sync: { key: "time" } },
    hooks: { setCursor: [(plot) => onPoint(plot.cursor.idx)] },
    scales: { y: { range: (_plot, _min, max) => [0, max * 1.15 || 1] } },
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
        fill: stroke.replace(")", ", 0.08)"),
        points: { show: false },
      })),
    ],
  };
}

/** `series` maps columns of `metrics` to their labels. `binary` puts the grid at powers of two. */
export function TimeChart({ title, series, format, binary, metrics }) {
  const [element, plot] = [useRef(), useRef()];
  const [pointed, setPointed] = useState(null);
  const theme = useTheme();
  const columns = ["time", ...Object.keys(series)].map((name) => metrics[name]);
  useEffect(() => {
    const chart = (plot.current = new uPlot(
      plotOptions(element.current, { format, binary }, setPointed),
      columns,
      element.current,
    ));
    const observer = new ResizeObserver(([{ contentRect }]) =>
      chart.setSize({ width: contentRect.width, height: HEIGHT }),
    );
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
    <Panel title={title} tools={metrics.time[pointed] && <span class="muted">{clock(metrics.time[pointed])}</span>}>
      <div class="figures">
        {Object.entries(series).map(([name, label], index) => (
          <span>
            <strong>{format(metrics[name].at(pointed ?? -1))}</strong> <span class={`swatch ${hue(index)}`} /> {label}
          </span>
        ))}
      </div>
      <div class="plot" ref={element} role="img" aria-label={`${title} over time`} style={{ height: `${HEIGHT}px` }} />
    </Panel>
  );
}
