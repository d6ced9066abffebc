/** Waits in real time. Unlike `node:timers/promises`, it also works in browsers. */
export const sleep = (ms: number): Promise<void> =>
  new Promise((resolve) => setTimeout(resolve, ms));
