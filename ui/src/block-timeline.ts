// A timeline of blocks, with one lane for each resolution and compaction level.

import { h, type Child } from "./dom";
import { bytes, dateTime, formatDuration, plural } from "./format";

/** A block, as `/api/v1/status/tsdb/blocks` lists it. Times are in milliseconds since the epoch. */
export interface Block {
  ulid: string;
  minTime: number;
  /** End of the block, exclusive. */
  maxTime: number;
  stats: { numSamples: number; numSeries: number };
  compaction: { level: number };
  sizeBytes: number;
  resolutionMs: number;
  quarantineReason?: string;
}

/** Blocks of one lane that overlap in time, such as the hash ranges of one day. */
export interface Bar {
  blocks: Block[];
  start: number;
  end: number;
}

export interface Lane {
  name: string;
  /** The CSS class that sets the color. */
  kind: string;
  bars: Bar[];
}

/** Number of intervals between the labels of the time axis. */
const AXIS_INTERVALS = 4;
/** Height of the smallest bar, as a percentage of its lane. */
const MIN_BAR_HEIGHT = 25;

export const resolutionName = (ms: number): string => (ms === 0 ? "raw" : formatDuration(ms / 1000));

export const totalSize = (blocks: Block[]): number => blocks.reduce((sum, block) => sum + block.sizeBytes, 0);

/** Merges the blocks that overlap in time. */
export function mergeOverlapping(blocks: Block[]): Bar[] {
  const bars: Bar[] = [];
  for (const block of blocks.toSorted((a, b) => a.minTime - b.minTime)) {
    const last = bars.at(-1);
    if (last && block.minTime < last.end) {
      last.blocks.push(block);
      last.end = Math.max(last.end, block.maxTime);
    } else {
      bars.push({ blocks: [block], start: block.minTime, end: block.maxTime });
    }
  }
  return bars;
}

/** Arranges blocks in lanes. Quarantined blocks get the last lane. */
export function lanes(blocks: Block[]): Lane[] {
  const isQuarantined = (block: Block): boolean => block.quarantineReason !== undefined;
  const sorted = blocks.toSorted(
    (a, b) =>
      Number(isQuarantined(a)) - Number(isQuarantined(b)) ||
      a.resolutionMs - b.resolutionMs ||
      a.compaction.level - b.compaction.level,
  );
  const byName = Map.groupBy(sorted, (block) =>
    isQuarantined(block)
      ? "quarantined"
      : `${resolutionName(block.resolutionMs)}, level ${block.compaction.level}`,
  );
  return [...byName].map(([name, members]) => ({
    name,
    kind: isQuarantined(members[0]!) ? "quarantined" : members[0]!.resolutionMs === 0 ? "raw" : "rollup",
    bars: mergeOverlapping(members),
  }));
}

/** Moves the focus within a lane, which has only one tab stop. */
function onLaneKey(event: KeyboardEvent): void {
  const bar = event.target as HTMLElement;
  const next = {
    ArrowLeft: bar.previousElementSibling,
    ArrowRight: bar.nextElementSibling,
    Home: bar.parentElement!.firstElementChild,
    End: bar.parentElement!.lastElementChild,
  }[event.key] as HTMLElement | null | undefined;
  if (!next) return;
  event.preventDefault();
  [bar.tabIndex, next.tabIndex] = [-1, 0];
  next.focus();
}

/** Renders the lanes between two times. The height of a bar shows its size relative to its lane's largest. */
export function timeline(
  all: Lane[],
  [start, end]: [number, number],
  selected: Bar | undefined,
  select: (bar: Bar) => void,
): HTMLElement {
  const percent = (ms: number): number => (100 * (Math.max(ms, start) - start)) / (end - start);

  function lane({ name, kind, bars }: Lane): Child {
    const largest = bars.reduce((max, bar) => Math.max(max, totalSize(bar.blocks)), 1);
    const tabStop = bars.find((bar) => bar === selected) ?? bars.at(-1);
    const buttons = bars.map((bar) => {
      const size = totalSize(bar.blocks);
      const text = `${name}: ${plural(bar.blocks.length, "block")}, ${bytes(size)}, from ${dateTime(bar.start)} to ${dateTime(bar.end)}`;
      const button = h("button", {
        type: "button",
        title: text,
        "aria-label": text,
        "aria-pressed": String(bar === selected),
        tabindex: bar === tabStop ? 0 : -1,
        onclick: () => select(bar),
      });
      button.style.left = `${percent(bar.start)}%`;
      button.style.width = `${percent(bar.end) - percent(bar.start)}%`;
      button.style.height = `${MIN_BAR_HEIGHT + ((100 - MIN_BAR_HEIGHT) * size) / largest}%`;
      return button;
    });
    const blocks = bars.flatMap((bar) => bar.blocks);
    return [
      h(
        "div",
        { class: "lane-name" },
        h("b", null, name),
        h("small", null, `${plural(blocks.length, "block")}, ${bytes(totalSize(blocks))}`),
      ),
      h("div", { class: `lane ${kind}`, role: "toolbar", "aria-label": name, onkeydown: onLaneKey }, buttons),
    ];
  }

  const ticks = Array.from({ length: AXIS_INTERVALS + 1 }, (_, i) => {
    const text = dateTime(start + ((end - start) * i) / AXIS_INTERVALS);
    return h("span", null, h("span", null, text.slice(0, 10), h("br", null), text.slice(11, 16)));
  });
  return h("div", { class: "timeline" }, all.map(lane), h("div", { class: "axis" }, ticks));
}
