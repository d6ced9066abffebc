/**
 * Hashes and verifies passwords with bcrypt, like etcd. Each operation takes about 50 ms on another
 * thread, so only a few run concurrently.
 */
import { encodeUtf8 } from "../../../base/bytes.ts";
import { EtcdError, etcdError } from "../errors.ts";
import { Semaphore } from "../keys/range-buffers.ts";
import { type Caller, throwIfCancelled } from "../keys/range-source.ts";

export const passwordLimits = {
  runningMax: 2,
  waitingMax: 1000,
  /** The maximum password length that bcrypt supports. */
  bytesMax: 72,
  /**
   * The bcrypt cost factor for new hashes. The value matches etcd's default. `costMax` is the
   * highest cost factor allowed in a hash that a client supplies. Raising the cost factor by 1
   * doubles the hashing time.
   */
  cost: 10,
  costMax: 14,
} as const;

/**
 * The fields of a request that sets a password. `hashedPassword` is a base64-encoded bcrypt hash.
 */
export type NewPassword = { readonly password: string; readonly hashedPassword: string };

export class Passwords {
  readonly #semaphore = new Semaphore(passwordLimits.runningMax);

  /**
   * Returns the bcrypt hash to store. If both fields are empty, returns "", which never matches any
   * password.
   */
  async hash({ password, hashedPassword }: NewPassword, caller: Caller): Promise<string> {
    if (password === "") return hashedPassword === "" ? "" : decodeHash(hashedPassword);
    if (encodeUtf8(password).length > passwordLimits.bytesMax)
      throw new EtcdError("unknown", "bcrypt: password length exceeds 72 bytes");
    const { cost } = passwordLimits;
    return this.#runLimited(caller, () =>
      Bun.password.hash(password, { algorithm: "bcrypt", cost }),
    );
  }

  async matches(password: string, hash: string, caller: Caller): Promise<boolean> {
    if (password === "" || hash === "") return false;
    // Truncate to 72 bytes, as Go does. Bun would instead pre-hash a longer password.
    const bytes = encodeUtf8(password).subarray(0, passwordLimits.bytesMax);
    return this.#runLimited(caller, () => Bun.password.verify(bytes, hash).catch(() => false));
  }

  async #runLimited<Result>(caller: Caller, work: () => Promise<Result>): Promise<Result> {
    if (this.#semaphore.waitingCount >= passwordLimits.waitingMax)
      throw etcdError("tooManyRequests");
    await this.#semaphore.begin();
    try {
      throwIfCancelled(caller);
      return await work();
    } finally {
      this.#semaphore.end();
    }
  }
}

function decodeHash(encoded: string): string {
  const hash = Buffer.from(encoded, "base64").toString("latin1");
  const cost = Number(/^\$2[aby]\$(\d\d)\$[./A-Za-z0-9]{53}$/.exec(hash)?.[1]);
  if (cost >= 4 && cost <= passwordLimits.costMax) return hash;
  throw new EtcdError(
    "invalidArgument",
    `hashedPassword must be a hash of bcrypt with a cost from 4 to ${passwordLimits.costMax}, in base64`,
  );
}
