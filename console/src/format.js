// Figures and times as people read them. A missing figure is a dash.

const orDash = (format) => (value) => (Number.isFinite(value) ? format(value) : "–");

/** "34,006", or three significant digits of a small number. */
export const number = orDash((value) =>
  Math.abs(value) >= 100 ? Math.round(value).toLocaleString("en") : String(Number(value.toPrecision(3))),
);

/** "1 shard", "12 shards". */
export const count = (value, one, many = `${one}s`) => `${number(value)} ${value === 1 ? one : many}`;

/** "1.5 GiB". */
export const bytes = orDash((value) => {
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${number(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
});

/** "3.2 ms", "5 min", "2 h 10 min", from milliseconds. */
export const duration = orDash((ms) => {
  const minutes = Math.floor(ms / 60_000);
  if (ms < 1000) return `${number(ms)} ms`;
  if (minutes < 2) return `${Number((ms / 1000).toFixed(ms < 10_000 ? 1 : 0))} s`;
  if (minutes < 60) return `${minutes} min`;
  return minutes < 2880 ? `${Math.floor(minutes / 60)} h ${minutes % 60} min` : `${Math.floor(minutes / 1440)} days`;
});

/** "14:05:09" in the browser's time zone. */
export const clock = (ms) => new Date(ms).toTimeString().slice(0, 8);

/** The time of day, with the date unless it is today. */
export function time(ms) {
  const day = new Date(ms).toDateString();
  return day === new Date().toDateString() ? clock(ms) : `${day.slice(4, 10)} ${clock(ms)}`;
}

/** A command for a POSIX shell. Names come from strangers, so each word is quoted unless it is harmless. */
export const commandLine = (...words) =>
  words.map((word) => (/^[\w.:@/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`)).join(" ");

/** Orders things by their `name`, with n2 before n10. */
export const byName = (a, b) => a.name.localeCompare(b.name, "en", { numeric: true });
