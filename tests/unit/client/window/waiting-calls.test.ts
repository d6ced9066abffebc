import { expect, test } from "bun:test";
import { seededRandom } from "../../../../src/base/random.ts";
import { WaitingCalls } from "../../../../src/client/window/waiting-calls.ts";

const writes = ({ writtenKeys }, key) => writtenKeys === "unknown" || writtenKeys.includes(key);

test.each([false, true])(
  "a call overtakes exactly if no earlier call writes its key (cancellations: %p)",
  (cancels) => {
    for (let seed = 1; seed <= 60; seed++) {
      const random = seededRandom(seed);
      const line = new WaitingCalls();
      const model = [];
      const anyKey = () => `k${random.below(1 + (seed % 7))}`;
      const isFree = (call) =>
        call.key !== null &&
        !model.slice(0, model.indexOf(call)).some((one) => writes(one, call.key));
      const remove = (call) => line.remove(model.splice(model.indexOf(call), 1)[0].position);
      for (let step = 0; step < 150 || model.length > 0; step++) {
        const choice = step < 150 ? random.below(20) : 12 + random.below(8);
        if (choice < 11) {
          const key = anyKey();
          const call = [
            { key, writtenKeys: [] },
            { key, writtenKeys: [key] },
            { key: null, writtenKeys: [key, anyKey()] },
            { key: null, writtenKeys: random.below(4) === 0 ? "unknown" : [] },
          ][random.below(4)];
          if (!cancels)
            expect(line.countUntilWritten(key) > 0).toBe(model.some((one) => writes(one, key)));
          call.position = line.add(call, call.key);
          model.push(call);
        } else if (choice === 11) line.endTurn();
        else if (choice < 16 && model.length > 0)
          remove(model[cancels && choice === 12 ? random.below(model.length) : 0]);
        else {
          const call = line.nextOvertaker();
          // A canceled write may keep holding back the calls behind it until the line gets there.
          if (call === null && !cancels) expect(model.filter(isFree)).toEqual([]);
          if (call === null) continue;
          expect(isFree(call)).toBe(true);
          line.rotate();
          remove(call);
        }
        expect([line.first, line.isEmpty]).toEqual([model[0] ?? null, model.length === 0]);
      }
    }
  },
);

test("the calls of different turns of the event loop alternate", () => {
  const line = new WaitingCalls();
  for (const names of ["abcd", "X", "12"]) {
    for (const name of names) {
      const call = { name, writtenKeys: [] };
      call.position = line.add(call, "key");
    }
    line.endTurn();
  }
  let order = "";
  for (let call = line.nextOvertaker(); call !== null; call = line.nextOvertaker()) {
    order += call.name;
    line.rotate();
    line.remove(call.position);
  }
  expect(order).toBe("aX1b2cd");
});
