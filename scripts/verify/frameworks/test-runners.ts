/**
 * Checks that calls and locks work under fake timers, whether those are enabled before or after the
 * library is loaded.
 */
import type { Project, Row } from "./project.ts";

/**
 * Returns the source of a test that needs real timers twice: to renew a lock that is held longer
 * than its TTL, and to time out a second attempt to acquire it.
 */
const testOf = (fake: string): string => `
  for (const when of ["before", "after"]) {
    if (when !== process.env.WHEN) continue;
    test(when, { timeout: 60_000 }, async () => {
      if (when === "before") ${fake};
      const { open } = await load("rusty-boat/embedded");
      if (when === "after") ${fake};
      const boat = await open({ data: "./state", shared: true });
      const lock = await boat.lock("job", { ttlMs: 2000 });
      const error = await boat.lock("job", { waitMs: 2500 }).catch((error) => error);
      const isHeld = !lock.signal.aborted;
      await boat.dispose();
      if (!isHeld || !/another client holds/.test(error.message)) throw new Error(isHeld + " " + error.message);
      console.log("it has passed");
    });
  }`;

const passes =
  (line: string, file: string, code: string) =>
  async ({ write, run }: Project): Promise<void> => {
    write({ [file]: code });
    for (const WHEN of ["before", "after"])
      await (await run(`${line} ${file}`, { WHEN }).printed(/it has passed/)).output();
  };

const importing = (names: string, from: string): string =>
  `import { ${names} } from "${from}"; const load = (name) => import(name);`;

export const testRunnerRows: readonly Row[] = [
  {
    ...{ name: "fake timers of node:test", runtime: "node" },
    check: passes(
      "--test",
      "a.test.js",
      importing("mock, test", "node:test") + testOf("mock.timers.enable()"),
    ),
  },
  {
    ...{ name: "fake timers of bun test", runtime: "bun" },
    check: passes(
      "test",
      "a.test.js",
      importing("jest, test", "bun:test") + testOf("jest.useFakeTimers()"),
    ),
  },
  {
    ...{ name: "fake timers of Vitest", runtime: "node", packages: ["vitest@5.1.2"] },
    check: passes(
      "node_modules/.bin/vitest run",
      "a.test.js",
      importing("test, vi", "vitest") + testOf("vi.useFakeTimers()"),
    ),
  },
  {
    ...{ name: "fake timers of Jest", runtime: "node", packages: ["jest@30.5.2"] },
    check: passes(
      "node_modules/.bin/jest",
      "a.test.cjs",
      `const load = require; const test = (name, { timeout }, work) => it(name, work, timeout);${testOf("jest.useFakeTimers()")}`,
    ),
  },
];
