// The reply of `psdbHealth` for a cluster that no test machine can run: 100 nodes, of which 50 are down, and 10,000
// shards.

const times = (length, make) => Array.from({ length }, (_, index) => make(index));
const date = (ms) => ({ $date: { $numberLong: String(ms) } });
const since = date(Date.now() - 90_000);

const nodes = times(100, (index) => ({
  name: `n${index + 1}`,
  zone: "abcd"[Math.floor(index / 25)],
  storage: true,
  replicas: 300,
  ...(index < 50
    ? { up: true, primaries: 100, diskFreeBytes: 2 ** 39, residentBytes: 2 ** 32 }
    : { up: false, primaries: 0, since }),
}));

function shard(number) {
  const placed = [0, 25, 50].map((offset) => (number + offset) % 100);
  const up = placed.filter((index) => nodes[index].up);
  const state =
    up.length > 1 ? { state: "degraded", primary: up[0], documents: 1e6, bytes: 5e8 } : { state: "unavailable" };
  return { shard: 100 + number, first: { $numberLong: String(number) }, nodes: placed, copies: up.length, ...state };
}

/** The reply, in Extended JSON. */
export const LARGE_CLUSTER = JSON.stringify({
  ok: 1,
  cluster: "large",
  answeredBy: "n1",
  now: date(Date.now()),
  level: "critical",
  summary: "50 of 100 nodes are down",
  problems: [{ level: "critical", what: "5,000 shards are unavailable.", since, advice: "Start the nodes." }],
  shardCount: 10_000,
  balancer: true,
  refreshMs: 60_000,
  silent: [],
  nodes,
  tasks: [
    {
      kind: "move",
      title: "s100 moves to n2",
      collection: "shop.c0",
      shard: 100,
      from: "n1",
      to: "n2",
      unit: "bytes",
      done: 2 ** 27,
      total: 2 ** 29,
      perSecond: 2 ** 23,
      secondsLeft: 48,
    },
  ],
  collections: times(100, (index) => ({
    name: `shop.c${index}`,
    key: { _id: "hashed" },
    shards: times(100, (each) => shard(100 * index + each)),
  })),
});
