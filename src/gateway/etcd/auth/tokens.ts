/**
 * Issues and verifies the tokens of etcd's Auth API.
 *
 * A token has the form `CALLER.ISSUED.MAC`. CALLER identifies the etcd user
 * (store/access/user-table.ts) in base64url, and ISSUED is a Unix time in seconds.
 *
 * The MAC is computed with the operator key, so every gateway of the cluster can verify a token.
 * Access to the log or to a backup is not enough to forge a token.
 *
 * CALLER includes a digest of the user's password, and the nodes check that digest. Changing the
 * password therefore invalidates the token.
 */
import { encodeUtf8 } from "../../../base/bytes.ts";
import {
  computeMac,
  isSameMac,
  type RoleKey,
  type RoleKeys,
} from "../../../protocol/encryption.ts";

export const tokenLimits = {
  /**
   * How long a newly issued token stays valid. Each use of the token restarts this period, but only
   * on the gateway that received the token.
   */
  validMs: 60 * 60 * 1000,
  /**
   * How long a successful verification is cached. It is kept short because the cluster secret can
   * be replaced.
   */
  verifiedMs: 1000,
  knownMax: 50_000,
} as const;

const label = encodeUtf8("rusty-boat etcd token, version 1");
const macOf = ({ bytes }: RoleKey, body: string): string =>
  computeMac(bytes, label, encodeUtf8(body)).toHex();

export class Tokens {
  readonly #keys: RoleKeys;
  readonly #unixMs: () => number;
  /** Cache of verified tokens, ordered from least to most recently verified. */
  readonly #known = new Map<string, { readonly caller: string; readonly verifiedAt: number }>();

  constructor(keys: RoleKeys, unixMs: () => number) {
    this.#keys = keys;
    this.#unixMs = unixMs;
  }

  get canIssue(): boolean {
    return this.#keys.of("operator").length > 0;
  }

  issue(caller: string): string {
    const body = `${Buffer.from(caller).toString("base64url")}.${Math.floor(this.#unixMs() / 1000)}`;
    return `${body}.${macOf(this.#keys.of("operator")[0]!, body)}`;
  }

  /**
   * Returns the caller that the token identifies, or null if the token is forged or has expired.
   */
  verify(token: string): string | null {
    const now = this.#unixMs();
    const known = this.#known.get(token);
    if (known !== undefined && Math.abs(now - known.verifiedAt) < tokenLimits.verifiedMs)
      return known.caller;
    this.#known.delete(token);
    const [, body = "", encoded = "", issued = "", mac = ""] =
      /^(([\w-]+)\.(\d+))\.(\w+)$/.exec(token) ?? [];
    const isSigned = (key: RoleKey): boolean =>
      isSameMac(encodeUtf8(macOf(key, body)), encodeUtf8(mac));
    const usedAt = known?.verifiedAt ?? Number(issued) * 1000;
    if (now - usedAt > tokenLimits.validMs || !this.#keys.of("operator").some(isSigned))
      return null;
    const caller = Buffer.from(encoded, "base64url").toString();
    this.#known.set(token, { caller, verifiedAt: now });
    if (this.#known.size > tokenLimits.knownMax)
      this.#known.delete(this.#known.keys().next().value!);
    return caller;
  }
}
