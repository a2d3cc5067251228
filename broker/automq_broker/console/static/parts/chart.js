// Time series charts, drawn by uPlot in the theme's colours, and sparklines.
import { clock } from "../lib/format.js";
import { html, useEffect, useRef } from "../lib/ui.js";

const HEIGHT = 210;
const FONT = "12px Inter, system-ui, sans-serif";
// Use only integer steps. Labels are rounded, so steps of 2.5 would appear as 0, 3, 5, 8.
const STEPS = Array.from({ length: 19 }, (_, power) => [1, 2, 5].map((step) => step * 10 ** power)).flat();
const colour =
  (name, alpha = "") =>
  () =>
    getComputedStyle(document.documentElement).getPropertyValue(name) + alpha;

/** `data` is [epoch seconds, ...one array for each of `names`]. The points for which `partial` is true are shaded. */
export function Chart({ label, names, data, format, axisFormat = format, partial = [] }) {
  const [box, plot, shaded] = [useRef(), useRef(), useRef()];
  shaded.current = partial;
  useEffect(() => {
    plot.current = new uPlot(options(names, format, axisFormat, shaded), data, box.current);
    const resizing = new ResizeObserver(([{ contentRect }]) =>
      plot.current.setSize({ width: contentRect.width, height: HEIGHT }),
    );
    resizing.observe(box.current);
    return () => {
      resizing.disconnect();
      plot.current.destroy();
    };
  }, []);
  useEffect(() => plot.current.setData(data), [data]);
  const bound = partial.at(-1) ? "at least " : "";
  const latest = names.map((name, at) => `${name} ${bound}${format(data[at + 1].at(-1))}`).join(", ");
  return html`<div class="chart" ref=${box} role="img" aria-label="${label}. Now: ${latest}"></div>`;
}

function options(names, format, axisFormat, shaded) {
  const axis = { stroke: colour("--muted"), font: FONT, gap: 10, ticks: { show: false } };
  const time = (seconds) => clock(seconds * 1000);
  const hoveredOrLast = (show) => (plot, value, series, at) => show(at === null ? plot.data?.[series]?.at(-1) : value);
  const line = (label, at) => ({
    label,
    width: 2,
    stroke: colour(`--series-${at}`),
    fill: colour(`--series-${at}`, "1f"),
    paths: uPlot.paths.spline(),
    points: { show: (plot) => plot.data[0].length < 3 },
    value: (plot, value, series, at) =>
      `${shaded.current.at(at ?? -1) ? "at least " : ""}${hoveredOrLast(format)(plot, value, series, at)}`,
  });
  return {
    width: 300,
    height: HEIGHT,
    hooks: { drawClear: [(plot) => shade(plot, shaded.current)] },
    cursor: { y: false, drag: { x: false } },
    scales: {
      x: {
        range: ({ data: [times] }) =>
          times.length ? [Math.min(times[0], times.at(-1) - 30), times.at(-1)] : [null, null],
      },
      y: { range: (_, low, high) => [0, Math.max(10, high * 1.15)] },
    },
    series: [{ label: "Time", value: hoveredOrLast(time) }, ...names.map(line)],
    axes: [
      { ...axis, size: 30, space: 100, grid: { show: false }, values: (_, ticks) => ticks.map(time) },
      {
        ...axis,
        size: 78,
        space: 30,
        incrs: STEPS,
        grid: { stroke: colour("--line"), width: 1 },
        values: (_, ticks) => ticks.map(axisFormat),
      },
    ],
  };
}

function shade(plot, partial) {
  const [times] = plot.data;
  const left = (at) => Math.round(plot.valToPos(times[Math.min(Math.max(at, 0), times.length - 1)], "x", true));
  plot.ctx.save();
  plot.ctx.fillStyle = colour("--muted", "33")();
  plot.ctx.beginPath();
  partial.forEach((isPartial, at) => {
    if (isPartial) plot.ctx.rect(left(at - 1), plot.bbox.top, left(at + 1) - left(at - 1), plot.bbox.height);
  });
  plot.ctx.fill();
  plot.ctx.restore();
}

export function Sparkline({ values }) {
  const top = Math.max(1, ...values);
  const points = values.map((value, at) => `${(at / Math.max(1, values.length - 1)) * 100},${19 - (value / top) * 18}`);
  return html`<svg class="sparkline" viewBox="0 0 100 20" aria-hidden="true"><polyline points=${points.join(" ")} /></svg>`;
}
