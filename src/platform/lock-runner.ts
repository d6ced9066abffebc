/** Runs a `LockHolder` (client/lock-holder.ts), or what wraps one, on a client: sends its requests, and calls it when something is due. */
import type { LockConnection, LockHolder } from "../client/lock-holder.ts";
import type { Client } from "./client.ts";
import { EventLoop } from "./event-loop.ts";

export class LockRunner<Holder extends Pick<LockHolder, "step" | "wakeAt">> {
  /** Call `step` after each of its events. */
  readonly holder: Holder;
  readonly #loop: EventLoop;

  constructor(
    client: Pick<Client, "clock" | "submit">,
    create: (connection: LockConnection) => Holder,
  ) {
    const { clock } = client;
    this.#loop = new EventLoop(clock, (now) => {
      this.holder.step(now);
      return this.holder.wakeAt(now);
    });
    this.holder = create({
      submit: (request, onResult) =>
        client.submit(request, (result) => {
          onResult(result, clock.now());
          this.step();
        }),
    });
  }

  readonly step = (): void => this.#loop.run();

  stop(): void {
    this.#loop.stop();
  }
}
