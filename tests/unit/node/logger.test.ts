/** Tests a node's logging when the reader of stderr is too slow. */
import { afterEach, expect, test } from "bun:test";
import { createLogger } from "../../../src/node/logger.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

test.each(["drain", "error"])(
  'whenever stderr is full, lines are dropped until it emits "%s"',
  (event) => {
    const on = stub(process.stderr, "on", () => {});
    const write = stub(process.stderr, "write", () => false);
    const { print } = createLogger("info");
    const [, resume] = on.mock.calls.find(([name]) => name === event);
    for (const round of [1, 2, 3]) {
      print(`written ${round}`);
      print("dropped");
      resume();
    }
    expect(write.mock.calls.flat()).toEqual(["written 1\n", "written 2\n", "written 3\n"]);
  },
);
