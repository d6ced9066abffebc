/**
 * Tells every member the URLs at which the members serve clients of etcd. From feature level 2 on, they are also in the log, so a
 * server that starts knows those of a stopped member. In a cluster without such URLs, nothing is sent or written.
 */
import { featureLevel } from "../../base/ids.ts";
import { list, tagged } from "../../base/sexpr.ts";
import { firstLevel } from "../../machine/feature-level.ts";
import type { ClientUrls } from "../../protocol/client-urls.ts";
import type { Announcement } from "../../protocol/peer-messages.ts";
import type { Fact, Heard } from "../../replica/fact-keeper.ts";
import type { FactHost } from "../../replica/machine-definition.ts";
import { encodeCommand } from "../operations/encoding.ts";
import type { Store } from "../store.ts";

type Message = Extract<Announcement, { kind: "client-urls" }>;

/** `urls`: those of this server. */
export function clientUrlsFact(
  host: FactHost<{ readonly store: Store }>,
  urls: readonly string[],
): Fact<Message> {
  const replicated = (): ClientUrls => host.machine()?.store.clientUrls ?? [];
  // What this process has heard takes precedence over the log.
  const known = (heard: Heard<Message>): ClientUrls =>
    host
      .members()
      .toSorted((a, b) => a - b)
      .map((id) => {
        const announced = id === host.me ? urls : heard.get(id)?.message.urls;
        return { id, urls: announced ?? replicated().find((one) => one.id === id)?.urls ?? [] };
      })
      .filter((member) => member.urls.length > 0);
  return {
    kind: "client-urls",
    levels: { announced: firstLevel, proposed: featureLevel(2) },
    // Clients must soon get a complete list.
    isUrgent: true,
    announcement: (wantsAnswer) => ({ kind: "client-urls", urls, wantsAnswer }),
    beginRound: (heard) => known(heard).length > 0 || replicated().length > 0,
    command(heard) {
      const members = known(heard);
      if (format(members) === format(replicated())) return null;
      return encodeCommand({ kind: "client-urls", members });
    },
    /** `(client-urls (1 "http://10.0.0.1:2379") …)` */
    describe(heard) {
      const members = known(heard).map(({ id, urls }) => list(id, ...urls));
      return members.length === 0 ? [] : [tagged("client-urls", ...members)];
    },
  };
}

const format = (members: ClientUrls): string =>
  members.map(({ id, urls }) => `${id}=${urls.join()}`).join(" ");
