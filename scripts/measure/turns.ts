/**
 * Lets the load generators of several running programs take turns, by SIGSTOP and SIGCONT. Other work on the host changes the
 * speed of a machine within seconds. In short turns, it affects all programs alike.
 *
 * The servers are not stopped. The requests that are in flight at the end of a turn complete in the next one, so the highest
 * latencies have no meaning.
 */
import { outputOf, start, stopAtExit } from "../shared/programs.ts";

const turnMs = 1000;

export type Share = {
  /** The number of programs. A load generator must run this many times as long, and its rate is this many times too low. */
  readonly count: number;
  /** Runs a load generator in the turns of this program. The first call waits until all programs are ready. */
  readonly run: (words: readonly string[]) => Promise<string>;
};

/** Calls all programs at once. If one throws, throws after the others have ended. */
export async function inTurns<T>(
  programs: readonly ((share: Share) => Promise<T>)[],
): Promise<readonly T[]> {
  const count = programs.length;
  const ready = programs.map(() => Promise.withResolvers<void>());
  const allReady = Promise.all(ready.map(({ promise }) => promise));
  const generators = new Map<number, Bun.Subprocess>();
  let active = 0;
  const timer = allReady.then(() =>
    setInterval(() => {
      generators.get(active)?.kill("SIGSTOP");
      active = (active + 1) % count;
      generators.get(active)?.kill("SIGCONT");
    }, turnMs),
  );
  const killAll = (): void => {
    for (const generator of generators.values()) generator.kill("SIGKILL");
  };
  const run = async (at: number, words: readonly string[]): Promise<string> => {
    ready[at]?.resolve();
    await allReady;
    const generator = start(words);
    generators.set(at, generator);
    if (at !== active) generator.kill("SIGSTOP");
    return outputOf(generator, words);
  };
  // A stopped process does not end on Ctrl-C.
  const cancel = stopAtExit(killAll);
  const results = programs.map((program, at) =>
    program({ count, run: (words) => run(at, words) }).finally(() => ready[at]?.resolve()),
  );
  await Promise.allSettled(results);
  clearInterval(await timer);
  cancel();
  return Promise.all(results);
}
