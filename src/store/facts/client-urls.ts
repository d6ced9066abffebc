/**
 * Distributes each member's etcd client URLs to all other members. At feature level 2 and above,
 * the URLs are also written to the log. A restarted node therefore knows the URLs even of members
 * that are unreachable. If no member has client URLs, nothing is sent or written.
 */
import { featureLevel } from "../../base/ids.ts";
import { firstLevel } from "../../machine/feature-level.ts";
import { encodeCommand } from "../../operations/encoding.ts";
import type { ClientUrls } from "../../protocol/client-urls.ts";
import type { Announcement } from "../../protocol/peer-messages.ts";
import type { Fact, Heard } from "../../replica/fact-keeper.ts";
import type { FactHost } from "../../replica/machine-definition.ts";
import type { Store } from "../store.ts";

type Message = Extract<Announcement, { kind: "client-urls" }>;

/**
 * Creates the `Fact` (information that members exchange) that announces this node's etcd client
 * URLs, which are passed in `urls`.
 */
export function clientUrlsFact(
  host: FactHost<{ readonly store: Store }>,
  urls: readonly string[],
): Fact<Message> {
  const replicated = (): ClientUrls => host.machine()?.store.clientUrls ?? [];
  // URLs that a member has announced to this process take precedence over the URLs in the log.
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
    // After startup or a membership change, members that have not answered yet are polled more
    // often, because clients need the complete list of URLs quickly.
    isUrgent: true,
    announcement: (wantsAnswer) => ({ kind: "client-urls", urls, wantsAnswer }),
    beginRound: (heard) => known(heard).length > 0 || replicated().length > 0,
    command(heard) {
      const members = known(heard);
      if (format(members) === format(replicated())) return null;
      return encodeCommand({ kind: "client-urls", members });
    },
    describe: (heard) => ({ clientUrls: known(heard) }),
  };
}

const format = (members: ClientUrls): string =>
  members.map(({ id, urls }) => `${id}=${urls.join()}`).join(" ");
