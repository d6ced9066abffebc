/** Seeded bugs in the secure channels, covering keys, nonces, cookies and replay protection. */
import type { Mutant } from "./mutant.ts";

export const encryptionMutants: readonly Mutant[] = [
  {
    name: "repeated-datagram-accepted",
    why: "Recorded datagrams are accepted again: heartbeats of a dead leader block elections.",
    file: "protocol/secure-channels.ts",
    before: 'if (channel.received.isRepeated(number)) return "repeated";\n    const body =',
    after: "const body =",
  },
  {
    name: "forged-datagram-moves-the-window",
    why: "One forged datagram with a high number makes all others look repeated.",
    file: "protocol/secure-channels.ts",
    before: "    const tagAt = bytes.length - tagBytes;\n",
    after: "    const tagAt = bytes.length - tagBytes;\n    channel.received.add(number);\n",
  },
  {
    name: "tag-not-verified",
    why: "Anyone can change the datagrams of a server (I22).",
    file: "protocol/encryption.ts",
    before: `  } catch {
    return null;`,
    after: `  } catch {
    return asUint8Array(plaintext);`,
  },
  {
    name: "cookie-valid-for-every-address",
    why: "A forged source address gets a channel, and with it the answers of a server.",
    file: "protocol/handshake.ts",
    before: "computeMac(key, nonce, encodeUtf8(formatAddress(from)));",
    after: "computeMac(key, nonce, encodeUtf8(formatAddress(from).slice(0, 0)));",
  },
  {
    name: "channel-removed-while-its-cookie-is-valid",
    why: "A recorded handshake opens the same channel again, with an empty replay window.",
    file: "protocol/secure-channels.ts",
    before: "2 * channelLimits.cookieMs))\n      return false;",
    after: "2 * channelLimits.cookieMs) && oldest.id < 0)\n      return false;",
  },
  {
    name: "role-keys-are-equal",
    why: "Every client can impersonate a server (I22).",
    file: "protocol/encryption.ts",
    before: "key, version 1`));",
    after: "`.slice(0, 11)));",
  },
  {
    name: "client-sends-messages-of-servers",
    why: "Every client can depose the leader (I22).",
    file: "protocol/secure-channels.ts",
    before: 'if ((groupOfKind(message.kind) === "peer") !== isPeerChannel) return "wrong-sender";',
    after: 'if (isPeerChannel && groupOfKind(message.kind) !== "peer") return "wrong-sender";',
  },
  {
    name: "address-taken-by-a-held-back-datagram",
    why: "One datagram that was held back, sent from the address of another client, cuts that one off.",
    file: "protocol/secure-channels.ts",
    before: "return link.channel === channel || !this.#isClient(channel);",
    after: "return true;",
  },
  {
    name: "channels-of-a-replaced-secret-stay-open",
    why: "A stolen secret still gives access after it was replaced.",
    file: "protocol/secure-channels.ts",
    before: "if (accepted.has(channel.roleKey.id)) continue;",
    after: "if (accepted.size > 0) continue;",
  },
  {
    name: "recorded-handshake-valid-with-a-restored-secret",
    why: "If an operator returns to the old secret at once, recorded requests are accepted again.",
    file: "protocol/secure-channels.ts",
    before: "      this.#cookieKeysAt = distantPast;\n",
    after: "",
  },
  {
    name: "nonce-of-a-finished-handshake-used-again",
    why: "Two channels between the same processes can get the same keys.",
    file: "protocol/secure-channels.ts",
    before: `    this.#endHandshake(link);
`,
    after: "",
  },
  {
    name: "both-directions-have-the-same-key",
    why: "Two datagrams are encrypted with the same key and nonce, which reveals their contents, and a datagram can be sent back to its sender.",
    file: "protocol/encryption.ts",
    before: "toInitiator: createSecretKey(bytes.subarray(32, 64))",
    after: "toInitiator: createSecretKey(bytes.subarray(0, 32))",
  },
];
