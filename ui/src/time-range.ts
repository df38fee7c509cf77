// The selected time range and step, with the controls that change them.

import { h } from "./dom";
import { dateTime, parseDuration, parseTime, formatDuration } from "./format";

const RANGES = ["15m", "1h", "6h", "1d", "1w", "30d"];

/** Steps in seconds. They divide hours and days evenly, so queries align with rollup windows. */
const STEPS = [5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400, 604800];

/** Formats a time for the URL, which uses UTC. */
const utc = (seconds: number): string =>
  new Date(seconds * 1000).toISOString().slice(0, 19).replace("T", " ");

/** The start, end and step of a range query, in seconds. */
export interface Range {
  start: number;
  end: number;
  step: number;
}

export class TimeRangePicker {
  #range = 3600;
  /** End of the range in Unix seconds, or null for the current time. */
  #until: number | null = null;
  /** Step in seconds, or null to derive it from the graph's width. */
  #step: number | null = null;
  #changed: () => void = () => {};

  /** Reads the URL parameters whose names start with `prefix`. */
  static from(search: URLSearchParams, prefix: string): TimeRangePicker {
    const times = new TimeRangePicker();
    const get = (name: string): string => search.get(prefix + name) ?? "";
    times.#range = parseDuration(get("range_input")) || 3600;
    times.#step = Number(get("step_input")) || null;
    const end = Date.parse(`${(get("end_input") || get("moment_input")).replace(" ", "T")}Z`);
    times.#until = Number.isNaN(end) ? null : end / 1000;
    return times;
  }

  write(search: URLSearchParams, prefix: string): void {
    search.set(`${prefix}range_input`, formatDuration(this.#range));
    if (this.#until !== null) search.set(`${prefix}end_input`, utc(this.#until));
    if (this.#step !== null) search.set(`${prefix}step_input`, String(this.#step));
  }

  end(): number {
    return this.#until ?? Date.now() / 1000;
  }

  /** Returns the length of the range in seconds. */
  length(): number {
    return this.#range;
  }

  /** Returns the selected time range as request parameters. */
  bounds(): { start: string; end: string } {
    const end = this.end();
    return { start: String(end - this.#range), end: String(end) };
  }

  /** Returns the query range for a graph of `width` pixels, with one or two pixels per step. */
  range(width: number): Range {
    const minStep = this.#range / Math.min(Math.max(width / 2, 300), 1000);
    const step = this.#step ?? STEPS.find((step) => step >= minStep) ?? Math.ceil(minStep);
    // Align steps of 5 minutes or more so that rollups can be used. Otherwise end at the latest sample.
    const end = step < 300 ? this.end() : Math.floor(this.end() / step) * step;
    return { start: end - Math.floor(this.#range / step) * step, end, step };
  }

  zoom(from: number, to: number): void {
    this.#range = Math.max(Math.round(to - from), 10);
    this.#until = Math.round(to);
    this.#changed();
  }

  /** Renders the controls. `stepped` adds the step input. */
  controls(changed: () => void, stepped = true): HTMLElement {
    /** Functions that update the controls in place, which preserves the keyboard focus. */
    const updates: (() => void)[] = [];
    const button = (text: string, title: string, act: () => void): HTMLElement =>
      h(
        "button",
        { type: "button", title, "aria-label": title, onclick: () => (act(), this.#changed()) },
        text,
      );
    const field = (
      name: string,
      size: number,
      value: () => string,
      placeholder: string,
      apply: (text: string) => boolean,
    ): HTMLElement => {
      const input = h("input", {
        size,
        placeholder,
        "aria-label": name,
        title: name,
        spellcheck: "false",
        onchange: () => (apply(input.value.trim()) ? this.#changed() : (input.ariaInvalid = "true")),
      });
      updates.push(() => ([input.value, input.ariaInvalid] = [value(), null]));
      return input;
    };
    const bar = h(
      "div",
      { class: "toolbar times" },
      h(
        "span",
        { class: "segmented" },
        RANGES.map((text) => {
          const range = parseDuration(text);
          const preset = button(text, `Last ${text}`, () => ([this.#range, this.#until] = [range, null]));
          updates.push(() => (preset.ariaPressed = String(range === this.#range)));
          return preset;
        }),
      ),
      field(
        "Range, such as 2h or 3d",
        5,
        () => formatDuration(this.#range),
        "",
        (text) => {
          const range = parseDuration(text);
          if (range > 0) this.#range = range;
          return range > 0;
        },
      ),
      h(
        "span",
        { class: "controls" },
        h("span", { class: "muted" }, "until"),
        button("‹", "Earlier", () => (this.#until = Math.round(this.end() - this.#range / 2))),
        field(
          "End, such as 2026-12-21 17:05",
          17,
          () => (this.#until === null ? "" : dateTime(this.#until * 1000)),
          "now",
          (text) => {
            const until = text === "" || text === "now" ? null : parseTime(text) / 1000;
            if (!Number.isNaN(until)) this.#until = until;
            return !Number.isNaN(until);
          },
        ),
        button("›", "Later", () => {
          const until = this.end() + this.#range / 2;
          this.#until = until < Date.now() / 1000 ? Math.round(until) : null;
        }),
      ),
      stepped &&
        h(
          "span",
          { class: "controls" },
          h("span", { class: "muted" }, "step"),
          field(
            "Step, such as 30s; leave empty for automatic",
            4,
            () => (this.#step === null ? "" : formatDuration(this.#step)),
            "auto",
            (text) => {
              const step = text === "" || text === "auto" ? null : parseDuration(text);
              if (step === null || step > 0) this.#step = step;
              return step === null || step > 0;
            },
          ),
        ),
    );
    const draw = (): void => updates.forEach((update) => update());
    this.#changed = () => (draw(), changed());
    draw();
    return bar;
  }
}
