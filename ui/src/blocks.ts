// The Blocks page: the tenant's blocks on a timeline, and their total size by resolution.

import { call, every } from "./api";
import { lanes, mergeOverlapping, resolutionName, timeline, totalSize, type Block } from "./block-timeline";
import { errorMessage, stat, state, table, type Column } from "./components";
import { segmentedControl, h, hasSelection, show, type Child } from "./dom";
import { age, bytes, dateTime, long, parseDuration, plural, short } from "./format";
import { choice, parameter, saveState } from "./url-state";

const RANGES = [
  ["", "All"],
  ["1y", "1y"],
  ["30d", "30d"],
  ["1w", "1w"],
  ["1d", "1d"],
] as const;

const MAX_ROWS = 100;
const DAY_MS = 86_400_000;

const RESOLUTION_COLUMNS: Column[] = [
  ["Resolution", "text"],
  ["Blocks", "n"],
  ["Size", "n"],
  ["Size per day", "n", "Size divided by the time that the blocks cover"],
  ["From", "n"],
  ["To", "n"],
];

const BLOCK_COLUMNS: Column[] = [
  ["Block", "wide"],
  ["Resolution", "n"],
  ["Level", "n", "Compaction level. Ingesters ship blocks at level 1."],
  ["From", "n"],
  ["Length", "n"],
  ["Series", "n"],
  ["Samples", "n"],
  ["Size", "n"],
];

function resolutionTable(blocks: Block[]): Child {
  const groups = [...Map.groupBy(blocks, (block) => block.resolutionMs)].sort(([a], [b]) => a - b);
  const rows = groups.map(([resolution, members]) => {
    const spans = mergeOverlapping(members);
    const days = spans.reduce((sum, { start, end }) => sum + end - start, 0) / DAY_MS;
    const size = totalSize(members);
    const key = resolutionName(resolution);
    const times = [spans[0]!.start, spans.at(-1)!.end].map(dateTime);
    // A shorter time would give a misleading average.
    return {
      key,
      cells: [
        h("b", null, key),
        long(members.length),
        bytes(size),
        days < 0.5 ? "–" : bytes(size / days),
        ...times,
      ],
    };
  });
  return h("div", { class: "scroll" }, table(RESOLUTION_COLUMNS, rows));
}

function blockTable(blocks: Block[]): Child {
  const rows = blocks.slice(0, MAX_ROWS).map((block) => ({
    key: block.ulid,
    cells: [
      [
        h("code", null, block.ulid),
        block.quarantineReason !== undefined && [
          " ",
          state("quarantined", "bad"),
          h("small", null, block.quarantineReason),
        ],
      ],
      resolutionName(block.resolutionMs),
      block.compaction.level,
      dateTime(block.minTime),
      age((block.maxTime - block.minTime) / 1000),
      short(block.stats.numSeries),
      short(block.stats.numSamples),
      bytes(block.sizeBytes),
    ],
  }));
  return [
    h("div", { class: "scroll" }, table(BLOCK_COLUMNS, rows)),
    blocks.length > MAX_ROWS && h("p", { class: "muted" }, `${long(blocks.length - MAX_ROWS)} more.`),
  ];
}

export function blocks(container: HTMLElement, signal: AbortSignal): void {
  let all: Block[] | null = null;
  let range = choice("range", RANGES);
  /** ID of a block in the selected bar. */
  let selectedId = parameter("block");

  const stats = h("div", { class: "stats" });
  const notes = h("div", null);
  const content = h("div", null, h("p", { class: "muted" }, "Loading…"));
  const changed = (): void => (saveState({ range, block: selectedId }), draw());
  show(
    container,
    h("div", { class: "title" }, h("h1", null, "Blocks"), stats),
    notes,
    h(
      "div",
      { class: "toolbar times" },
      segmentedControl("Range", RANGES, range, (next) => ((range = next), changed())),
    ),
    content,
  );

  function draw(): void {
    if (all === null) return;
    const since = range === "" ? -Infinity : Date.now() - parseDuration(range) * 1000;
    const visible = all.filter((block) => block.maxTime > since);
    const quarantined = visible.filter((block) => block.quarantineReason !== undefined);
    show(
      stats,
      stat(visible.length === 1 ? "block" : "blocks", long(visible.length)),
      stat("stored", bytes(totalSize(visible))),
      quarantined.length > 0 && stat("quarantined", long(quarantined.length), "bad"),
    );
    if (visible.length === 0) {
      const text =
        all.length === 0
          ? "No blocks yet. Ingesters ship blocks about every two hours."
          : "No blocks in this time range.";
      return show(content, h("p", { class: "muted" }, text));
    }
    const spans = mergeOverlapping(visible);
    const end = spans.at(-1)!.end;
    const extent: [number, number] =
      range === "" ? [spans[0]!.start, end] : [since, Math.max(end, Date.now())];
    const arranged = lanes(visible);
    const selected = arranged
      .flatMap((lane) => lane.bars)
      .find((bar) => bar.blocks.some(({ ulid }) => ulid === selectedId));
    show(
      content,
      timeline(arranged, extent, selected, (bar) => {
        selectedId = bar === selected ? "" : bar.blocks[0]!.ulid;
        changed();
      }),
      h("p", { class: "muted" }, "Taller bars in a lane are larger. Select a bar to list its blocks."),
      selected &&
        h(
          "section",
          { class: "selected" },
          h("h2", null, `Selected: ${plural(selected.blocks.length, "block")}`),
          blockTable(selected.blocks),
        ),
      quarantined.length > 0 && [h("h2", null, "Quarantined blocks"), blockTable(quarantined)],
      h("h2", null, "Size by resolution"),
      resolutionTable(visible),
    );
  }

  every(60, signal, async () => {
    try {
      all = (await call<{ blocks: Block[] }>("status/tsdb/blocks", {}, signal)).data.blocks;
      show(notes);
      if (!hasSelection(content)) draw();
    } catch (error) {
      if (signal.aborted) return;
      show(notes, errorMessage(error));
      if (all === null) show(content);
    }
  });
}
