// Draws each figure.chart with uPlot, from the data table that the server renders inside it.
// Names come from users, so they reach the page only through textContent.
"use strict";
(() => {
  const DAY = 86400;
  const TAP = "Tap here";
  const FONT = `11px ${getComputedStyle(document.body).fontFamily}`;
  // Durations range from milliseconds to days, so their axis is logarithmic, with these ticks.
  const DURATIONS = new Map([[.001, "1 ms"], [.01, "10 ms"], [.1, "0.1 s"], [1, "1 s"], [10, "10 s"], [60, "1 min"], [600, "10 min"],
    [3600, "1 h"], [21600, "6 h"], [DAY, "1 d"], [7 * DAY, "7 d"], [60 * DAY, "60 d"], [1000 * DAY, "1000 d"]]
    .map(([seconds, label]) => [Math.log10(seconds), label]));
  const COUNT_STEPS = Array.from({ length: 13 }, (_, power) => [1, 2, 5].map((step) => step * 10 ** power)).flat();
  const TIME_STEPS = [60, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, ...[1, 2, 3, 5, 7, 10, 15].map((days) => days * DAY), 30 * DAY, 90 * DAY];
  const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

  // Returns the ticks of a value axis, from its bottom to its top.
  function valueTicks(unit, lowest, highest, intervals) {
    if (unit === "seconds") {
      const all = [...DURATIONS.keys()];
      const first = Math.max(0, all.findLastIndex((tick) => tick <= lowest));
      return all.slice(first, Math.max(first + 1, all.findIndex((tick) => tick >= highest)) + 1);
    }
    const step = COUNT_STEPS.map((size) => unit === "usd" ? size / 10000 : size).find((size) => size * intervals >= highest) ?? highest;
    return Array.from({ length: Math.max(1, Math.ceil(highest / step)) + 1 }, (_, index) => index * step);
  }

  function valueLabel(unit, value, step) {
    if (unit === "seconds") return DURATIONS.get(value);
    if (unit === "count") return compact.format(value);
    return "$" + (step < 1 && value ? value.toFixed(Math.max(2, Math.ceil(-Math.log10(step)))) : compact.format(value));
  }

  const timeFormats = (timeZone) => ({
    day: new Intl.DateTimeFormat("en", { timeZone, month: "short", day: "numeric" }),
    weekday: new Intl.DateTimeFormat("en", { timeZone, weekday: "short", month: "short", day: "numeric" }),
    clock: new Intl.DateTimeFormat("en", { timeZone, hour: "2-digit", minute: "2-digit", hourCycle: "h23" }),
  });
  const LOCAL = timeFormats(undefined);
  const UTC = timeFormats("UTC");
  const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();

  function element(tag, className, ...children) {
    const node = document.createElement(tag);
    node.className = className;
    node.append(...children);
    return node;
  }

  // Rewrites the server's UTC periods in the viewer's time zone.
  function localizeTimes() {
    for (const node of document.querySelectorAll("time[data-until]")) {
      const [start, end] = [new Date(node.dateTime), new Date(node.dataset.until)];
      const isSameDay = LOCAL.day.format(start) === LOCAL.day.format(end - 1);
      const endText = isSameDay ? LOCAL.clock.format(end) : ` ${LOCAL.day.format(end)}, ${LOCAL.clock.format(end)}`;
      node.textContent = `${LOCAL.weekday.format(start)}, ${LOCAL.clock.format(start)}${isSameDay ? "" : " "}–${endText}`;
    }
    for (const node of document.querySelectorAll("[data-zone]")) node.textContent = LOCAL.day.resolvedOptions().timeZone;
  }

  function readTable(table) {
    const rows = [...table.tBodies[0].rows];
    const columns = [...table.tHead.rows[0].cells].slice(1).map((cell, index) => ({
      name: cell.textContent,
      colour: cell.dataset.colour,
      unit: cell.dataset.unit,
      cells: rows.map((row) => row.cells[index + 1]),
    }));
    const since = Date.parse(table.dataset.since) / 1000;
    const size = (Date.parse(table.dataset.until) / 1000 - since) / rows.length;
    return { rows, columns, size, since, drawn: columns.filter((column) => column.colour), stacked: "stacked" in table.dataset };
  }

  // Returns uPlot's data. Stacked columns are running totals, tallest first, so that shorter ones cover them.
  function plotData({ rows, drawn, size, since, stacked }) {
    const scaled = drawn[0].unit === "seconds" ? (text) => Math.log10(Math.max(.001, text)) : Number;
    const values = drawn.map(({ cells }) => cells.map((cell) => cell.dataset.value ? scaled(cell.dataset.value) : null));
    const sums = rows.map(() => 0);
    const series = stacked ? values.map((list) => list.map((value, index) => value ? (sums[index] += value) : null)).reverse() : values;
    return [rows.map((_, index) => since + (index + .5) * size), ...series];
  }

  class Chart {
    constructor(figure) {
      this.figure = figure;
      this.host = figure.querySelector(".plot");
      this.isUtc = "utc" in figure.dataset;
      this.index = null;
      this.band = element("div", "plot-band");
      this.tooltip = element("div", "plot-tooltip");
      this.tooltip.setAttribute("aria-live", "polite");
      this.host.append(this.tooltip);
      this.host.tabIndex = 0;
      this.listen();
      new ResizeObserver(() => this.plot && this.host.clientWidth && this.resize()).observe(this.host);
    }

    update() {
      const table = this.figure.querySelector("table");
      if (!table) return;
      this.table = readTable(table);
      const shape = this.table.drawn.map((column) => column.colour).join();
      if (shape === this.shape) this.plot.setData(plotData(this.table));
      else {
        this.plot?.destroy();
        this.shape = shape;
        this.plot = new uPlot(this.options(), plotData(this.table), this.host);
        this.plot.under.append(this.band);
      }
      queueMicrotask(() => this.select(this.index)); // uPlot applies new scales in a microtask
    }

    resize() {
      this.plot.setSize({ width: this.host.clientWidth, height: this.host.clientHeight });
      queueMicrotask(() => this.select(this.index));
    }

    options() {
      const { drawn, stacked } = this.table;
      const { unit } = drawn[0];
      const formats = this.isUtc ? UTC : LOCAL;
      const axis = { font: FONT, stroke: () => colour("soft"), gap: 4 };
      const rule = { stroke: () => colour("line"), width: 1 };
      const isDaily = this.isUtc && this.table.size === DAY;
      let ticks = [];
      return {
        width: this.host.clientWidth,
        height: this.host.clientHeight,
        padding: [8, 18, 0, 0],
        legend: { show: false },
        cursor: { show: false },
        ...(this.isUtc && { tzDate: (seconds) => uPlot.tzDate(new Date(seconds * 1000), "Etc/UTC") }),
        scales: {
          x: { range: () => [this.table.since, this.table.since + this.table.rows.length * this.table.size] },
          y: {
            range: (plot, lowest, highest) => {
              ticks = valueTicks(unit, lowest, highest, Math.max(2, Math.floor(this.host.clientHeight / 45)));
              return [ticks[0], ticks.at(-1)];
            },
          },
        },
        axes: [
          {
            ...axis, size: 24, space: 56, grid: { show: false }, ticks: { ...rule, size: 4 },
            // A day's date is centred under its column. Other labels mark where a bucket starts.
            ...(isDaily && { splits: (plot, _, __, ___, step) => plot.data[0].filter((time, index) => index % (step / DAY) === 0) }),
            incrs: () => TIME_STEPS.filter((step) => step >= this.table.size),
            values: (_, times, __, ___, step) => times.map((seconds) => {
              const clock = formats.clock.format(seconds * 1000);
              return step >= DAY || clock === "00:00" ? formats.day.format(seconds * 1000) : clock;
            }),
          },
          {
            ...axis, size: 46, grid: rule, ticks: { show: false },
            splits: () => ticks,
            values: () => ticks.map((value) => valueLabel(unit, value, ticks[1])),
          },
        ],
        series: [{}, ...(stacked ? drawn.toReversed() : drawn).map((column) => {
          const paint = () => colour(column.colour);
          const fill = () => `color-mix(in srgb, ${paint()} 84%, ${colour("card")})`;
          if (stacked) return { fill, width: 0, points: { show: false }, paths: uPlot.paths.bars({ size: [.78, 96] }) };
          const isolated = (plot, series) => plot.data[series].flatMap((value, index, all) => value !== null && all[index - 1] == null && all[index + 1] == null ? [index] : []);
          return { stroke: paint, width: 1.75, points: { show: false, filter: isolated, size: 5, fill: paint } };
        })],
        hooks: { draw: [(plot) => this.hatchPartialBuckets(plot)] },
      };
    }

    hatchPartialBuckets({ ctx, bbox }) {
      const width = bbox.width / this.table.rows.length;
      this.table.rows.forEach((row, index) => {
        if (!("partial" in row.dataset)) return;
        const left = bbox.left + index * width;
        ctx.save();
        ctx.beginPath();
        ctx.rect(left, bbox.top, width, bbox.height);
        ctx.clip();
        ctx.beginPath();
        for (let y = bbox.top; y < bbox.top + bbox.height + width; y += 6 * uPlot.pxRatio) {
          ctx.moveTo(left, y);
          ctx.lineTo(left + width, y - width);
        }
        ctx.strokeStyle = colour("line");
        ctx.lineWidth = 1.25 * uPlot.pxRatio;
        ctx.stroke();
        ctx.restore();
      });
    }

    // Highlights a bucket and shows its tooltip. A null index hides both.
    select(index) {
      const { rows, columns } = this.table;
      this.index = index === null ? null : Math.max(0, Math.min(rows.length - 1, index));
      this.host.classList.toggle("has-selection", index !== null);
      this.host.classList.toggle("has-link", Boolean(this.link));
      const parts = [];
      if (index !== null) {
        parts.push(element("b", "", rows[this.index].cells[0].textContent));
        const present = columns.filter((column) => Number(column.cells[this.index].dataset.value));
        for (const column of present.length || columns.length > 2 ? present : columns.slice(0, 1)) {
          const swatch = element("i", `swatch colour-${column.colour || "none"}`);
          parts.push(element("p", "", swatch, element("bdi", "", column.name), " ", element("span", "", column.cells[this.index].textContent)));
        }
        if (parts.length === 1) parts.push(element("p", "", "None"));
        if (this.link) parts.push(element("small", this.gesture === TAP ? "tappable" : "", `${this.gesture}: ${this.link.title.toLowerCase()}`));
      }
      // Unchanged text is left alone, so that a screen reader does not repeat it on every refresh.
      if (parts.map((part) => part.textContent).join("") !== this.tooltip.textContent) this.tooltip.replaceChildren(...parts);
      if (index === null) return;
      const width = this.plot.over.clientWidth / rows.length;
      Object.assign(this.band.style, { left: `${this.index * width}px`, width: `${width}px` });
      const left = this.plot.over.offsetLeft + this.index * width;
      const fitsRight = left + width + 8 + this.tooltip.offsetWidth <= this.host.clientWidth;
      this.tooltip.style.left = `${fitsRight ? left + width + 8 : Math.max(0, left - 8 - this.tooltip.offsetWidth)}px`;
    }

    get link() {
      return this.index === null ? null : this.table.rows[this.index].querySelector("a");
    }

    indexAt(event) {
      const box = this.plot.over.getBoundingClientRect();
      const fraction = (event.clientX - box.left) / box.width;
      return fraction < 0 || fraction >= 1 ? null : Math.floor(fraction * this.table.rows.length);
    }

    listen() {
      const on = (type, listener) => this.host.addEventListener(type, (event) => this.plot && listener(event));
      const open = () => this.link && location.assign(this.link.href);
      const point = (event) => {
        this.gesture = event.pointerType === "touch" ? TAP : "Click";
        this.select(this.indexAt(event));
      };
      let opens = false; // the first tap on a bucket only shows its tooltip
      on("pointerdown", (event) => {
        const isOnTooltip = this.tooltip.contains(event.target);
        opens = event.pointerType !== "touch" || isOnTooltip || this.indexAt(event) === this.index;
        if (!isOnTooltip) point(event);
      });
      on("pointermove", (event) => (event.pointerType !== "touch" || !opens) && point(event));
      on("pointerleave", (event) => event.pointerType !== "touch" && this.select(null));
      on("pointercancel", () => this.select(null));
      on("click", () => opens && open());
      on("blur", () => this.select(null));
      on("focus", () => {
        if (this.index !== null || !this.host.matches(":focus-visible")) return;
        this.gesture = "Enter";
        this.select(Infinity);
      });
      on("keydown", (event) => {
        if (event.altKey || event.metaKey) return;
        if (event.key === "Enter") return open();
        const index = this.index ?? this.table.rows.length;
        const target = { ArrowLeft: index - 1, ArrowRight: index + 1, Home: 0, End: Infinity, Escape: null }[event.key];
        if (target === undefined) return;
        event.preventDefault();
        this.gesture = "Enter";
        this.select(target);
      });
    }
  }

  let charts = [];
  function update() {
    charts = [...document.querySelectorAll("figure.chart")]
      .map((figure) => charts.find((chart) => chart.figure === figure) ?? new Chart(figure));
    localizeTimes();
    for (const chart of charts) chart.update();
  }
  document.addEventListener("tessera:updated", update);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => charts.forEach((chart) => chart.plot?.redraw()));
  update();
})();
