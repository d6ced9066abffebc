/** Seeded bugs in the secure channels, covering keys, nonces, cookies and replay protection. */
import type { Mutant } from "./mutant.ts";

export const encryptionMutants: readonly Mutant[] = [
  {
    name: "repeated-datagram-accepted",
    why: "Recorded datagrams are accepted again: heartbeats of a dead leader block elections.",
    file: "protocol/secure-channels.ts",
    before: 'if (keys.received.isRepeated(number)) return "repeated";\n    const { cipher } =',
    after: "const { cipher } =",
  },
  {
    name: "forged-datagram-moves-the-window",
    why: "One forged datagram with a high number makes all others look repeated.",
    file: "protocol/secure-channels.ts",
    before: "    if (body === null) return this.#onWrongTag(keys, source);\n",
    after:
      "    keys.received.add(number);\n    if (body === null) return this.#onWrongTag(keys, source);\n",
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
    file: "protocol/channel/cookies.ts",
    before: "computeMac(key, nonce, encodeUtf8(formatAddress(from)));",
    after: "computeMac(key, nonce, encodeUtf8(formatAddress(from).slice(0, 0)));",
  },
  {
    name: "channel-removed-while-its-cookie-is-valid",
    why: "A recorded handshake opens the same channel again, with an empty replay window.",
    file: "protocol/channel/table.ts",
    before: "if (oldest === null || isBusy(oldest, now)) return false;",
    after: "if (oldest === null) return false;",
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
    before: "return link.channel === channel || !this.#table.isClient(channel);",
    after: "return true;",
  },
  {
    name: "channels-of-a-replaced-secret-stay-open",
    why: "A stolen secret still gives access after it was replaced.",
    file: "protocol/secure-channels.ts",
    before: "if (isAccepted(channel.roleKey)) continue;",
    after: "if (channel.roleKey) continue;",
  },
  {
    name: "recorded-handshake-valid-with-a-restored-secret",
    why: "If an operator returns to the old secret at once, recorded requests are accepted again.",
    file: "protocol/secure-channels.ts",
    before: "      this.#responder.invalidateCookies();\n",
    after: "",
  },
  {
    name: "nonce-of-a-finished-handshake-used-again",
    why: "Two channels between the same processes can get the same keys.",
    file: "protocol/secure-channels.ts",
    before: "    this.#initiator.stop(link);\n",
    after: "",
  },
  {
    name: "cookie-does-not-announce-noise",
    why: "An initiator rejects the challenge, so no channel opens.",
    file: "protocol/channel/cookies.ts",
    before: "    cookie.set(noiseMarker, markerAt);\n",
    after: "",
  },
  {
    name: "channel-keys-are-never-renewed",
    why: "The memory of a process opens all recorded traffic of its channels.",
    file: "protocol/secure-channels.ts",
    before: "channel.keys;\n      cipher.renew(this.#now);\n",
    after: "channel.keys;\n",
  },
];
