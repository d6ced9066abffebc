/** Lays out the library reference: one page for each topic, and an index of all names. */

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { type Topic, topics } from "./library-topics.ts";

/** The description of one export, or of one member of an exported class. */
export type ReferenceEntry = {
  /** For example `connect`, `Boat` or `Boat.get`. */
  readonly name: string;
  readonly isType: boolean;
  /** Blocks of Markdown, without a heading. */
  readonly blocks: readonly string[];
};

/** Blocks of Markdown, by the path of their page in docs/reference, without the extension. */
type Pages = Record<string, readonly string[]>;

const classOf = (name: string): string => name.split(".")[0]!;
const listedNames: ReadonlySet<string> = new Set(topics.flatMap((topic) => topic.names));

/** Returns the body of each function in library-examples.ts, as it is written there. */
function readExamples(): ReadonlyMap<string, string> {
  const source = readFileSync(join(import.meta.dir, "library-examples.ts"), "utf8");
  const functions = source.matchAll(/^ {2}"?([\w.]+)"?: async .*\{\n([\s\S]*?)\n {2}\},$/gm);
  return new Map(
    [...functions].map(([, name = "", body = ""]) => [name, body.replaceAll(/^ {4}/gm, "")]),
  );
}

/**
 * Returns a link to the heading of an entry. `Queue.limits` and `QueueLimits` would have the same
 * anchor, so GitHub numbers the second one on the page.
 */
function linkTo(entry: ReferenceEntry, pageEntries: readonly ReferenceEntry[], page = ""): string {
  const anchorOf = ({ name }: ReferenceEntry): string => name.toLowerCase().replace(".", "");
  const position = pageEntries
    .filter((other) => anchorOf(other) === anchorOf(entry))
    .indexOf(entry);
  return `[${entry.name}](${page}#${anchorOf(entry)}${position === 0 ? "" : `-${position}`})`;
}

/** Returns the entries of a topic. Types come last, because the topics list them last. */
function entriesOf(topic: Topic, all: readonly ReferenceEntry[]): readonly ReferenceEntry[] {
  return topic.names.flatMap((listed) =>
    all.filter(({ name }) => (listedNames.has(name) ? name : classOf(name)) === listed),
  );
}

/** Lists of contents name a class instead of its members, unless the class spans several pages. */
const isListed = ({ name }: ReferenceEntry): boolean =>
  !name.includes(".") || /^(Boat|Queue)\./.test(name);

/** Returns true for a comment such as "Options for `put`." under the heading `PutOptions`. */
const repeatsName = (block: string, name: string): boolean =>
  block.toLowerCase() === `options for \`${name.replace(/Options$/, "").toLowerCase()}\`.`;

function topicPage(
  topic: Topic,
  entries: readonly ReferenceEntry[],
  examples: ReadonlyMap<string, string>,
): readonly string[] {
  const sections = [
    { title: "Functions and classes", entries: entries.filter((entry) => !entry.isType) },
    { title: "Types", entries: entries.filter((entry) => entry.isType) },
  ];
  const link = (entry: ReferenceEntry): string => linkTo(entry, entries);
  const describe = ({ name, blocks }: ReferenceEntry): readonly string[] => {
    const example = examples.get(name);
    const exampleBlocks = example === undefined ? [] : ["Example:", `\`\`\`ts\n${example}\n\`\`\``];
    return [
      `### ${name}`,
      ...blocks.filter((block) => !repeatsName(block, name)),
      ...exampleBlocks,
    ];
  };
  return [
    `# ${topic.title}`,
    topic.introduction,
    [
      ...sections.map(
        ({ title, entries }) => `- **${title}:** ${entries.filter(isListed).map(link).join(", ")}`,
      ),
      "- [Other topics](../library.md)",
    ].join("\n"),
    ...sections.flatMap((section) => [`## ${section.title}`, ...section.entries.flatMap(describe)]),
  ];
}

function indexPage(entries: readonly ReferenceEntry[]): readonly string[] {
  const rows = topics.map((topic) => {
    const page = `library/${topic.file}.md`;
    const pageEntries = entriesOf(topic, entries);
    const calls = pageEntries
      .filter((entry) => !entry.isType && isListed(entry))
      .map((entry) => linkTo(entry, pageEntries, page));
    return `| [${topic.title}](${page}) | ${calls.join(", ")} |`;
  });
  return [
    "# Library reference",
    "These pages describe every export of the library. They are generated from the doc comments by `bun run build reference`. If you are new to the library, start with [the guides](../README.md#for-application-developers).",
    ["| topic | main functions and classes |", "| --- | --- |", ...rows].join("\n"),
    "## Conventions",
    [
      "- All fields of the types are read-only.",
      "- A parameter `options?` without a type is [`CallOptions`](library/client.md#calloptions).",
      "- In the examples, `boat` is a client from `connect` or `open`, `cluster` is a [test cluster](library/testing.md), and `assert` is `node:assert/strict`. A test runs every example.",
      "- [Old data](old-data.md#below-the-latest-level) lists what differs until a cluster is upgraded.",
    ].join("\n"),
  ];
}

function assertNone(problem: string, names: readonly string[]): void {
  if (names.length > 0) throw new Error(`${problem}: ${names.join(", ")}`);
}

export function libraryPages(entries: readonly ReferenceEntry[]): Pages {
  const examples = readExamples();
  const names = entries.map((entry) => entry.name);
  assertNone(
    "these exports are missing from scripts/build/library-topics.ts",
    names.filter((name) => !listedNames.has(classOf(name))),
  );
  assertNone(
    "these names have a topic or an example, but are not exported",
    [...listedNames, ...examples.keys()].filter((name) => !names.includes(name)),
  );
  const pages: Pages = { library: indexPage(entries) };
  for (const topic of topics) {
    pages[`library/${topic.file}`] = topicPage(topic, entriesOf(topic, entries), examples);
  }
  return pages;
}
