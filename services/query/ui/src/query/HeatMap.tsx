import { useEffect, useRef, useState } from "preact/hooks";
import type { Gap } from "../api/types";
import { useSettings, useTheme } from "../app/settings";
import { rough, value } from "../common/format";
import { Metric } from "../common/Metric";
import { briefAll, time } from "../common/time";
import { useWidth } from "../common/useWidth";
import { GapMarkers } from "./Gaps";
import classes from "./HeatMap.module.css";
import type { HeatMapData } from "./heat";
import { type Grid, pointsOf } from "./grid";

/** Maximum number of labels on the y axis. */
const MAX_MARKS = 6;

function paint(
  canvas: HTMLCanvasElement,
  { columns, edges, cells, maxCount }: HeatMapData,
  [width, height]: [number, number],
  dark: boolean,
): void {
  const context = canvas.getContext("2d");
  if (!context) return;
  const scale = window.devicePixelRatio;
  [canvas.width, canvas.height] = [width * scale, height * scale];
  const [wide, high] = [canvas.width / columns, canvas.height / Math.max(1, edges.length - 1)];
  const heightOf = (row: number) => Math.round(canvas.height - row * high);
  for (const { column, from, to, count } of cells) {
    // The square root keeps small counts visible.
    const strength = Math.sqrt(count / (maxCount || 1));
    context.fillStyle = `hsl(225 75% ${dark ? 18 + 60 * strength : 95 - 55 * strength}%)`;
    context.fillRect(Math.floor(column * wide), heightOf(to), Math.ceil(wide), heightOf(from) - heightOf(to));
  }
}

/** The distribution of a histogram over time. Stronger colours are larger counts. */
export function HeatMap({ data, grid, gaps, height }: { height: number; data: HeatMapData; grid: Grid; gaps: Gap[] }) {
  const canvas = useRef<HTMLCanvasElement>(null);
  const [container, width] = useWidth<HTMLDivElement>();
  const dark = useTheme() === "dark";
  const { zone } = useSettings();
  const [reading, setReading] = useState("");
  useEffect(() => {
    if (canvas.current && width) paint(canvas.current, data, [width, height], dark);
  }, [data, width, height, dark]);

  const { columns, edges, cells } = data;
  const rows = Math.max(1, edges.length - 1);
  const onMouseMove = ({ offsetX, offsetY }: MouseEvent) => {
    const [column, row] = [Math.floor((offsetX / width) * columns), Math.floor((1 - offsetY / height) * rows)];
    const cell = cells.find((cell) => cell.column === column && cell.from <= row && row < cell.to);
    const range = cell && `${value(edges[cell.from] ?? 0)} to ${value(edges[cell.to] ?? 0)}: ${value(cell.count)}`;
    setReading(`${time(pointsOf(grid)[column] ?? 0, zone)}${range ? ` · ${range}` : ""}`);
  };
  const marks = edges.filter((_, i) => i % Math.ceil(edges.length / MAX_MARKS) === 0);
  return (
    <figure class={classes.figure} data-heatmap>
      {Object.keys(data.labels).length > 0 && (
        <figcaption>
          <Metric labels={data.labels} />
        </figcaption>
      )}
      <div class={classes.body}>
        <div class={classes.marks} aria-hidden="true">
          {marks.map((edge) => (
            <span key={edge} style={{ bottom: `${(100 * edges.indexOf(edge)) / rows}%` }}>
              {rough(edge)}
            </span>
          ))}
        </div>
        <div ref={container} class={classes.map}>
          <canvas
            ref={canvas}
            role="img"
            aria-label="Heat map of a histogram"
            style={{ width: "100%", height: `${height}px`, display: "block" }}
            onMouseMove={onMouseMove}
            onMouseLeave={() => setReading("")}
          />
          <GapMarkers gaps={gaps} grid={grid} from={grid.start - grid.step / 2} to={grid.end + grid.step / 2} />
        </div>
      </div>
      <p class={`dim small ${classes.times}`}>
        {briefAll(
          [0, 0.25, 0.5, 0.75, 1].map((share) => grid.start + share * ((grid.now ?? grid.end) - grid.start)),
          zone,
        ).map((text, i) => (
          <span key={i}>{text}</span>
        ))}
      </p>
      <p class={`small ${classes.reading}`}>{reading}</p>
    </figure>
  );
}
