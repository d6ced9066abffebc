/** Tests what a server reports about its recent activity. */

import { expect, test } from "bun:test";
import { logIndex, millis, noIndex, term } from "../../../src/base/ids.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { Log } from "../../../src/raft/log.ts";
import type { RaftState } from "../../../src/raft/state.ts";
import { recentEntries } from "../../../src/replica/activity-recorder.ts";
import { storeDefinition } from "../../../src/store/machine.ts";

test("recentEntries returns the newest entries in order, and returns fewer if they are large", () => {
  const stateWith = (valueBytes: number): RaftState => {
    const entries = Array.from({ length: 100 }, (_, at) => {
      const operation = putOperation(`k${at + 1}`, new Uint8Array(valueBytes));
      const names = { session: 1, sequence: at + 1, acknowledged: at + 1 };
      const body = encodeCommand({ kind: "request", ...names, operation });
      const position = { index: logIndex(at + 1), term: term(1), time: millis(1) };
      return { ...position, kind: "command", body } as const;
    });
    return { log: new Log({ index: noIndex, term: term(0) }, entries) } as unknown as RaftState;
  };
  const keysOf = (valueBytes: number) =>
    recentEntries(stateWith(valueBytes), storeDefinition(), noIndex).map(({ key }) => key);
  expect(keysOf(10)).toEqual(Array.from({ length: 64 }, (_, at) => `k${at + 37}`));
  expect(keysOf(200_000)).toEqual(["k99", "k100"]);
});
