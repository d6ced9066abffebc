/**
 * Races one long-lived promise, such as a shutdown signal, against many short-lived promises.
 * Calling `Promise.race` repeatedly would leak memory, because the long-lived promise would retain
 * the result of every race.
 */

/**
 * Returns a function that races `work` against `interruption` and settles with whichever finishes
 * first. Only one call may be pending at a time.
 */
export function interruptibleBy<Reason extends string>(interruption: Promise<Reason>) {
  let received: Reason | null = null;
  let interrupt: ((reason: Reason) => void) | null = null;
  void interruption.then((reason) => {
    received = reason;
    interrupt?.(reason);
  });
  return <T>(work: Promise<T>): Promise<T | Reason> =>
    new Promise<T | Reason>((resolve, reject) => {
      interrupt = resolve;
      if (received !== null) resolve(received);
      work.then(resolve, reject);
    }).finally(() => {
      interrupt = null;
    });
}
