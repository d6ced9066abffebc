/** Tests when a client adds a term to a claim. */
import { expect, test } from "bun:test";
import { Claims } from "../../../src/library/claims.ts";
import { BoatError } from "../../../src/library/errors.ts";

const claim = { kind: "txn" };
const transacted = { reply: { kind: "transacted" } };

function start() {
  const client = { level: 12, now: 0, submit() {} };
  const claims = new Claims(client);
  /** Returns the terms that are sent for one claim, which gets these outcomes. */
  async function termsSent(...outcomes: object[]): Promise<unknown[]> {
    const terms = [];
    const committed = await claims.send(claim, async ({ term }) => {
      terms.push(term);
      claims.term = 7;
      const outcome = outcomes.shift() ?? transacted;
      if (outcome instanceof Error) throw outcome;
      return outcome;
    });
    expect(committed).toBe(transacted);
    return terms;
  }
  return { client, termsSent };
}

test("a declined claim is sent again with the leader's term", async () => {
  expect(await start().termsSent({ reply: { kind: "done" } })).toEqual([0, 7]);
});

test("a claim has a term until a store of a lower level refuses it", async () => {
  const { client, termsSent } = start();
  await termsSent();
  client.level = 0;
  const refusal = new BoatError("refused", { code: "level-too-low", applied: "no" });
  expect(await termsSent(refusal)).toEqual([7, undefined]);
  expect(await termsSent()).toEqual([undefined]);
});
