/**
 * Adds the leader's term to a worker's claims, which lets the leader answer an empty claim without a
 * log entry (replica/claim-gate.ts). Below `claimLevel`, a claim is an ordinary transaction.
 */
import { addMs, distantPast, type Millis, type Term } from "../base/ids.ts";
import type { Client } from "../connection/client.ts";
import type { Committed } from "../connection/connection.ts";
import { claimLevel } from "../machine/feature-level.ts";
import { type Operation, readRevisionOperation } from "../operations/command.ts";
import { hasCode } from "./errors.ts";

/** A client is not told when the level is raised, so its claims make it ask at this interval. */
const levelCheckMs = 10_000;

type Send = (operation: Operation) => Promise<Committed>;

/** @internal */
export class Claims {
  /** The term of the latest reply to a write. If it is outdated, the next reply corrects it. */
  term = 0 as Term;
  readonly #client: Client;
  /** A level never falls, but the client may not know the level of the next leader. */
  #isLevelReached = false;
  #levelCheckAt: Millis = distantPast;

  constructor(client: Client) {
    this.#client = client;
  }

  async send(claim: Operation, send: Send): Promise<Committed> {
    while (claim.kind === "txn" && this.#hasLevel()) {
      try {
        const committed = await send({ ...claim, term: this.term });
        // "done" means that the leader has declined the claim.
        if (committed.reply.kind !== "done") return committed;
      } catch (error) {
        if (!hasCode(error, "level-too-low")) throw error;
        // A store of a lower level has replaced ours.
        this.#isLevelReached = false;
        break;
      }
    }
    return await send(claim);
  }

  #hasLevel(): boolean {
    const client = this.#client;
    this.#isLevelReached ||= client.level >= claimLevel;
    if (this.#isLevelReached) return true;
    if (client.now < this.#levelCheckAt) return false;
    this.#levelCheckAt = addMs(client.now, levelCheckMs);
    // A request with a `levelMin` makes the client fetch the leader's status.
    const request = {
      operation: readRevisionOperation,
      consistency: "linearizable",
      deadline: this.#levelCheckAt,
      retryOf: null,
      levelMin: claimLevel,
    } as const;
    client.submit(request, () => undefined);
    return false;
  }
}
