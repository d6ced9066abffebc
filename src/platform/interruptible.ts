/**
 * Waits for work that a long-lived promise can interrupt. With `Promise.race`, that promise would keep the result of every
 * race in memory until it settles.
 */

/** Returns a function that settles like the work, or resolves with the interruption if that is earlier. One call at a time. */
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
