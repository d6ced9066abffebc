/** Seeded bugs in the client URLs of members, and in the probes of etcd's API. */
import type { Mutant } from "./mutant.ts";

export const etcdMemberMutants: readonly Mutant[] = [
  {
    name: "client-urls-written-at-level-1",
    why: "A node of an earlier release gets a command that it cannot apply.",
    file: "replica/client-url-keeper.ts",
    before: "|| applier.level === firstLevel",
    after: "",
  },
  {
    name: "client-urls-written-repeatedly",
    why: "The log of an idle cluster grows with each announcement.",
    file: "replica/client-url-keeper.ts",
    before: "if (format(known) === format(this.#replicated())) return null;",
    after: "",
  },
  {
    name: "client-urls-not-answered",
    why: "After a restart at level 1, a member lists too few URLs for a second.",
    file: "replica/client-url-keeper.ts",
    before: "if (wantsAnswer) this.#send(from);",
    after: "",
  },
  {
    name: "asked-url-not-listed",
    why: "A client behind a proxy loses its only working address when it syncs.",
    file: "gateway/etcd/members.ts",
    before: "[...others, formatUrl(asked)]",
    after: "others",
  },
  {
    name: "etcd-ready-through-another-node",
    why: "A member without a leader is ready, because its server reads elsewhere.",
    file: "gateway/etcd/probes.ts",
    before: '["disk", "leader", "applied"]',
    after: '["disk", "applied"]',
  },
];
