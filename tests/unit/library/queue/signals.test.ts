/** The watch through which a worker receives signals from other processes. */
import { expect, test } from "bun:test";
import { followSignals } from "../../../../src/library/recipes/queue/worker/signals.ts";
import { entry, failure, keys, observe, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();

test.each(["abort", "close"])(
  "signals are followed until %s; a malformed one and an interruption are empty signals",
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
    // The second watch begins at the present, so the worker must assume that it has missed a signal.
    expect([first.options.after, second.options.after, seen]).toEqual([3, undefined, [[{}, 0]]]);
    // A follower would deliver the signal later.
    expect([first.options.atLeader, second.options.atLeader]).toEqual([true, true]);
    await second.emit(failure("closed"));
    await s[end]();
    expect(following).toStrictEqual({ value: undefined });
  },
);
