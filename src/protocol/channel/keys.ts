/** The result of one key exchange. A channel moves to a new one periodically (re-exchange.ts). */

import { ReplayWindow } from "../replay-window.ts";
import type { ChannelCipher } from "./cipher.ts";

export class ChannelKeys {
  /** The channel ID in the datagrams that use these keys. */
  readonly id: number;
  /** A sequence number that reflects the order in which the process has added keys. */
  readonly order: number;
  readonly cipher: ChannelCipher;
  /** The numbers of the datagrams received so far, for dropping duplicates. */
  readonly received = new ReplayWindow();
  sentCount = 0;

  constructor({ id, cipher }: Pick<ChannelKeys, "id" | "cipher">, order: number) {
    this.id = id;
    this.order = order;
    this.cipher = cipher;
  }
}
