/**
 * Selects the `EtcdStore` for each call, based on the call's credentials. The gateway only forwards
 * the caller's identity. The nodes decide whether authentication is required and what the caller
 * may do.
 *
 * An `EtcdStore` combines some requests, such as lease renewals and reads of a lock's queue. Each
 * caller has a separate `EtcdStore`, so requests from different callers are never combined.
 */
import type { Socket } from "node:net";
import type { TLSSocket } from "node:tls";
import { accessLimits } from "../../../operations/access-commands.ts";
import { anonymousCaller, etcdCaller } from "../../../operations/rights.ts";
import { isUserName } from "../../../operations/user-commands.ts";
import type { EtcdErrorName } from "../errors.ts";
import type { EtcdServices } from "../services.ts";

/**
 * Maximum number of cached callers. The limit allows two entries per user: one for a token and one
 * for a client certificate.
 */
const knownMax = 2 * accessLimits.principalsMax;

export class Callers {
  readonly #own: EtcdServices;
  readonly #anonymous: EtcdServices;
  /**
   * Services for callers with an invalid token. As in etcd, an invalid token is ignored while
   * authentication is disabled.
   */
  readonly #withInvalidToken: EtcdServices;
  readonly #known = new Map<string, EtcdServices>();

  constructor(own: EtcdServices) {
    this.#own = own;
    this.#anonymous = this.#create(anonymousCaller, "userEmpty");
    this.#withInvalidToken = this.#create(anonymousCaller, "invalidToken");
  }

  /**
   * Returns the services for the caller with these credentials. `commonName` comes from the client
   * certificate, and is "" if there is no certificate. A token takes precedence over a certificate.
   */
  servicesOf(token: string | null, commonName: string): EtcdServices {
    if (token === null)
      return commonName === ""
        ? this.#anonymous
        : this.#find(etcdCaller(isUserName(commonName) ? commonName : ""), "permissionDenied");
    const caller = this.#own.tokens.verify(token.startsWith("Bearer ") ? token.slice(7) : token);
    return caller === null ? this.#withInvalidToken : this.#find(caller, "invalidToken");
  }

  #find(onBehalfOf: string, unknown: EtcdErrorName): EtcdServices {
    const known = this.#known.get(onBehalfOf);
    if (known !== undefined) return known;
    if (this.#known.size === knownMax) this.#known.clear();
    const services = this.#create(onBehalfOf, unknown);
    this.#known.set(onBehalfOf, services);
    return services;
  }

  #create(onBehalfOf: string, unknown: EtcdErrorName): EtcdServices {
    return { ...this.#own, store: this.#own.store.onBehalfOf({ onBehalfOf, unknown }) };
  }
}

const commonNames = new WeakMap<Socket, string>();

/**
 * Returns the common name of the client's verified certificate, or "" if the client has no such
 * certificate or name. If the certificate has several common names, this function follows Go and
 * returns the last name.
 */
export function commonNameOf(connection: Socket): string {
  const socket = connection as TLSSocket;
  if (socket.authorized !== true) return "";
  const name =
    commonNames.get(socket) ?? [socket.getPeerCertificate().subject?.CN].flat().at(-1) ?? "";
  commonNames.set(socket, name);
  return name;
}
