/** Progress notifications and errors of watches. tests/cluster/etcd.test.ts has tests with a real cluster. */
import { afterEach, beforeEach, expect, jest, test } from "bun:test";
import { revision } from "../../../src/base/ids.ts";
import { watchCreateRequest, watchRequest } from "../../../src/gateway/etcd/messages.ts";
import { WatchSession, type WatchSource } from "../../../src/gateway/etcd/watches.ts";
import type { WatchStream } from "../../../src/platform/watch-stream.ts";

beforeEach(() => void jest.useFakeTimers());
afterEach(() => void jest.useRealTimers());

/** The last response of this server had revision 5. Since then, other servers have made changes up to revision 19. */
const source = {
  store: {
    revision: revision(5),
    revisions: async () => ({ current: revision(5), compacted: revision(1) }),
    header: (at: number) => ({ revision: at }),
  },
  feed: {
    use: () => () => {},
    since: () => ({ changes: [], next: revision(20) }),
    update: () => new Promise(() => {}),
    wake: () => {},
  },
} as unknown as WatchSource;

test("a watch without changes reports its revision, unless it starts in the future", async () => {
  const sent: unknown[] = [];
  const writer = { send: async (response: unknown) => void sent.push(response), end: () => {} };
  const session = new WatchSession(source, writer, false);
  for (const startRevision of [0, 3, 100]) {
    const createRequest = watchCreateRequest.create({
      key: "a",
      startRevision,
      progressNotify: true,
    });
    session.receive(watchRequest.create({ createRequest }));
  }
  while (sent.length < 3) await Promise.resolve();
  await Promise.resolve();
  // The first period begins with the watch, which counts as a change.
  jest.advanceTimersByTime(1_200_000);
  expect(sent.slice(3)).toMatchObject([
    { watchId: 0, header: { revision: 19 } },
    { watchId: 1, header: { revision: 19 } },
  ]);
  session.close();
});

test("a watch with RequireLeader ends if the nodes are silent while it reads older changes", async () => {
  const next = jest.fn().mockResolvedValueOnce({ kind: "silence" });
  const stream = { next, close: () => {} } as unknown as WatchStream;
  const behind = {
    ...source,
    client: { watch: () => stream },
    feed: { ...source.feed, since: () => null },
  } as unknown as WatchSource;
  const createRequest = watchCreateRequest.create({ key: "a", startRevision: 2 });
  const error = await new Promise((end) => {
    const session = new WatchSession(behind, { send: async () => {}, end }, true);
    session.receive(watchRequest.create({ createRequest }));
  });
  expect(error).toMatchObject({ message: "etcdserver: no leader" });
  expect(next).toHaveBeenCalledWith(3000);
});
