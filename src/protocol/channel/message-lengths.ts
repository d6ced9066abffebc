/** The lengths of the handshake's messages. Each message has a fixed length. */

import { challengeBytes, codes, helloBytes, unknownBytes } from "./handshake.ts";
import { confirmBytes, confirmNamedBytes, initiateBytes, respondBytes } from "./noise-handshake.ts";

/**
 * Returns the fixed length of the handshake message with this code, or undefined if the code
 * belongs to an ordinary datagram on a channel.
 */
export const handshakeBytesOf = (code: number): number | undefined => lengthsByCode.get(code);

const lengthsByCode: ReadonlyMap<number, number> = new Map([
  [codes.hello, helloBytes],
  [codes.challenge, challengeBytes],
  [codes.initiate, initiateBytes],
  [codes.respond, respondBytes],
  [codes.confirm, confirmBytes],
  [codes.confirmNamed, confirmNamedBytes],
  [codes.unknown, unknownBytes],
]);
