import { Choice, Field, Select, Switch } from "../common/controls";
import { duration } from "../common/format";
import { Icon } from "../common/icons";
import { Popover } from "../common/Popover";
import { parseDuration } from "../common/time";
import { stepOf } from "./grid";
import classes from "./Panel.module.css";
import { type Display, type Panel, UNITS } from "./url";

interface Props {
  panel: Panel;
  change: (change: Partial<Panel>) => void;
}

const STEPS = ["1s", "5s", "15s", "30s", "1m", "5m", "15m", "1h", "6h", "1d"];
const DISPLAYS: { value: Display; label: string }[] = [
  { value: "lines", label: "Lines" },
  { value: "stacked", label: "Stacked" },
  { value: "heatmap", label: "Heat map" },
];
const WEEK = 604_800_000;

/** Options of the graph: step, type of graph, comparison, axis and legend. */
export function GraphOptions({ panel, width, change }: Props & { width: number }) {
  const step = panel.step ? duration(panel.step) : "";
  const steps = [...new Set([step, ...STEPS])].filter(Boolean);
  const auto = duration(stepOf({ ...panel, step: undefined }, width));
  const changed = [
    panel.display !== "lines" && DISPLAYS.find(({ value }) => value === panel.display)?.label,
    step && `step ${step}`,
    panel.compare && `${panel.difference ? "minus" : "with"} ${duration(panel.compare)} earlier`,
  ].filter(Boolean);
  const text = changed.length ? `Display: ${changed.join(", ")}` : "Display";
  return (
    <Popover
      label={text}
      content={
        <>
          <Icon name="chart" />
          <span class={`shortened ${classes.optional}`}>{text}</span>
        </>
      }
    >
      {() => (
        <div class="stack" style={{ gap: "8px" }}>
          <Select
            label="Step"
            value={step}
            options={[
              { value: "", label: `Step: auto (${auto})` },
              ...steps.map((step) => ({ value: step, label: `Step: ${step}` })),
            ]}
            onChange={(text) => change({ step: parseDuration(text) })}
          />
          <Choice
            label="Type of graph"
            value={panel.display}
            options={DISPLAYS}
            onChange={(display) => change({ display: display as Display })}
          />
          <Switch
            label="Compare with last week"
            checked={panel.compare === WEEK}
            onChange={(on) => change({ compare: on ? WEEK : undefined })}
          />
          <Switch
            label="Show the difference as a line"
            checked={Boolean(panel.compare && panel.difference)}
            onChange={(difference) => change({ difference, compare: panel.compare ?? WEEK })}
          />
          <Select
            label="Unit"
            value={panel.unit ?? "auto"}
            options={["auto", ...UNITS].map((unit) => ({ value: unit, label: `Unit: ${unit}` }))}
            onChange={(text) => change({ unit: UNITS.find((unit) => unit === text) })}
          />
          <AxisAndLegend panel={panel} change={change} />
        </div>
      )}
    </Popover>
  );
}

function AxisAndLegend({ panel, change }: Props) {
  const changeLimit = (key: "yMin" | "yMax") => (text: string) => {
    const value = text.trim() === "" ? undefined : Number(text);
    if (!Number.isNaN(value)) change({ [key]: value });
    return !Number.isNaN(value);
  };
  const changeText = (key: "legend" | "group") => (text: string) => {
    change({ [key]: text.trim() });
    return true;
  };
  const changeComparison = (text: string) => {
    const compare = parseDuration(text);
    const isValid = Boolean(compare) || !text.trim();
    if (isValid) change({ compare });
    return isValid;
  };
  const changeThresholds = (text: string) => {
    const thresholds = text
      .split(/[\s,]+/)
      .filter(Boolean)
      .map(Number);
    const isValid = thresholds.every(Number.isFinite);
    if (isValid) change({ thresholds });
    return isValid;
  };
  const fields = [
    ["Thresholds", panel.thresholds?.join(", ") ?? "", "none", "90px", changeThresholds],
    ["Y axis minimum", `${panel.yMin ?? ""}`, "auto", "90px", changeLimit("yMin")],
    ["Y axis maximum", `${panel.yMax ?? ""}`, "auto", "90px", changeLimit("yMax")],
    ["Legend format", panel.legend, "{{instance}} {{job}}", "220px", changeText("legend")],
    ["Group legend by label", panel.group, "cluster", "140px", changeText("group")],
    ["Compare with earlier data", panel.compare ? duration(panel.compare) : "", "1d", "90px", changeComparison],
  ] as const;
  return (
    <div class="stack" style={{ gap: "8px" }}>
      {fields.map(([label, value, placeholder, width, onCommit]) => (
        <Field
          key={label}
          showLabel
          label={label}
          value={value}
          placeholder={placeholder}
          width={width}
          onCommit={onCommit}
        />
      ))}
      <Switch label="Exemplars" checked={panel.exemplars} onChange={(exemplars) => change({ exemplars })} />
    </div>
  );
}
