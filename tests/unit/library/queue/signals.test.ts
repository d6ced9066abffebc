/** Tests the watch through which a worker receives signals from other processes. */
import { expect, test } from "bun:test";
import { followSignals } from "../../../../src/library/queue/worker/signals.ts";
import { entry, failure, keys, observe, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();

test.each(["abort", "close"])(
  "signals are delivered until %s, and a malformed signal or an interrupted watch yields an empty one",
  async (end) => {
    const [seen, { signal }] = [[], s];
    const onSignal = (...given) => seen.push(given);
    const following = observe(followSignals(s.host, keys, { after: 3, signal, onSignal }));
    const first = s.watchOf(keys.signal);
    await first.start();
    const valid = [{ cancelled: ["a"] }, { isPaused: true }];
    for (const value of [...valid, { cancelled: 1 }, "text"])
      await first.emit({ type: "put", ...entry(keys.signal, value) });
    await first.emit({ type: "delete" });
    await first.emit(failure("compacted"));
    expect([seen.splice(0), s.timers()]).toEqual([
      [...valid, {}, {}].map((one) => [one, 5]),
      [1000],
    ]);
    await s.advance(1000);
    const second = s.watchOf(keys.signal);
    await second.start();
    // The second watch starts at the current revision, so the worker must assume it missed a
    // signal.
    expect([first.options.after, second.options.after, seen]).toEqual([3, undefined, [[{}, 0]]]);
    // Both watches use the leader, because a follower would deliver signals later.
    expect([first.options.atLeader, second.options.atLeader]).toEqual([true, true]);
    await second.emit(failure("closed"));
    await s[end]();
    expect(following).toStrictEqual({ value: undefined });
  },
);
