/**
 * Gives each call the store of its caller. The server only says who the caller claims to be: the nodes decide whether that matters,
 * and what it may do. So renewals, reads of lock queues and everything else that a store combines stay with one caller.
 */
import type { Socket } from "node:net";
import type { TLSSocket } from "node:tls";
import { accessLimits } from "../../../store/operations/access-commands.ts";
import { anonymousCaller, etcdCaller } from "../../../store/operations/rights.ts";
import { isUserName } from "../../../store/operations/user-commands.ts";
import type { EtcdErrorName } from "../errors.ts";
import type { EtcdServices } from "../services.ts";

/** A token and a certificate for each user. */
const knownMax = 2 * accessLimits.principalsMax;

export class Callers {
  readonly #own: EtcdServices;
  readonly #anonymous: EtcdServices;
  /** As in etcd, a token that is not valid does no harm while authentication is disabled. */
  readonly #withInvalidToken: EtcdServices;
  readonly #known = new Map<string, EtcdServices>();

  constructor(own: EtcdServices) {
    this.#own = own;
    this.#anonymous = this.#create(anonymousCaller, "userEmpty");
    this.#withInvalidToken = this.#create(anonymousCaller, "invalidToken");
  }

  /** A token precedes the common name of a certificate, which is "" if there is none. */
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

/** That of the client's certificate, if the server has verified one; otherwise "". Of several, Go takes the last. */
export function commonNameOf(connection: Socket): string {
  const socket = connection as TLSSocket;
  if (socket.authorized !== true) return "";
  const name =
    commonNames.get(socket) ?? [socket.getPeerCertificate().subject?.CN].flat().at(-1) ?? "";
  commonNames.set(socket, name);
  return name;
}
