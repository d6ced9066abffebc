/** Waits for assertions about real nodes, which may not hold at once on a busy machine. */

/** How long `poll` waits. It is below a test's time limit, so that the failed check is reported. */
const pollMs = 100_000;

/** Retries `check` until it no longer throws. Rethrows its error if that takes too long. */
export async function poll<T>(check: () => T | Promise<T>, signal?: AbortSignal): Promise<T> {
  const deadline = performance.now() + pollMs;
  for (let pauseMs = 2; ; pauseMs = Math.min(2 * pauseMs, 100)) {
    try {
      return await check();
    } catch (error) {
      if (performance.now() > deadline || signal?.aborted === true) throw error;
    }
    await Bun.sleep(pauseMs);
  }
}
