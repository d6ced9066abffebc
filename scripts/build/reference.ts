/** `bun run build reference`: generates pages in docs/reference from the source code. */

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { isClassDeclaration, isTypeAliasDeclaration, type Node } from "typescript/ast";
import { API, type Project, SymbolFlags } from "typescript/async";
import { parseCommandLine, toggle } from "../shared/command-line.ts";
import { root } from "../shared/programs.ts";
import { entryPoints, writeDeclarations } from "./declarations.ts";
import { pagesWithTables, withCurrentTables } from "./generated-tables.ts";
import { libraryPages, type ReferenceEntry } from "./library-pages.ts";
import { commandsPage, metricsPage } from "./reference-pages.ts";

const { flags } = parseCommandLine({
  name: "build reference",
  description:
    "Generates the reference of the library, the commands and the metrics, and the tables of limits, defaults and warnings, in docs/reference. Also copies the README's results from docs/reference/performance.md. An export without a doc comment is an error.",
  flags: {
    check: toggle("write nothing; exit code 1 if a page is outdated"),
  },
});

type Export = { readonly name: string; readonly node: Node };

async function exportsOf(project: Project, file: string): Promise<readonly Export[]> {
  const { checker, program } = project;
  const source = await program.getSourceFile(file);
  const module = await checker.getSymbolAtLocation(source!);
  const exports: Export[] = [];
  for (const symbol of await checker.getExportsOfModule(module!)) {
    const isAlias = (symbol.flags & SymbolFlags.Alias) !== 0;
    const target = isAlias ? await checker.getAliasedSymbol(symbol) : symbol;
    const node = await target?.declarations[0]?.resolve();
    if (node !== undefined && symbol.name !== "default") exports.push({ name: symbol.name, node });
  }
  return exports;
}

const textOfComment = (comment: string): string =>
  comment.replaceAll(/^\/\*\* ?|\s*\*\/$|^ *\*(?!\/) ?/gm, "").trim();

/** Returns a declaration without its comment, with TypeScript's four-space indentation halved. */
function codeOf(node: Node): string {
  const text = node.getText(node.getSourceFile()).replace(/^export (declare )?/, "");
  const [, indent = ""] = /\n( *).*$/.exec(text) ?? [];
  return text.replaceAll(`\n${indent}`, "\n").replaceAll(/^( +)\1/gm, "$1");
}

/**
 * Shortens a declaration for display. It drops `readonly` and the `CallOptions` type, which the
 * introduction explains once, and turns doc comments on fields into line comments.
 */
const shorten = (code: string): string =>
  code
    .replaceAll(/^( *)readonly (?=[\w"])/gm, "$1")
    .replaceAll("options?: CallOptions)", "options?)")
    .replaceAll(/^( *)(\/\*\*[\s\S]*?\*\/)/gm, (_, indent: string, comment: string) =>
      textOfComment(comment).replaceAll(/^/gm, `${indent}// `),
    );

/** Returns the text of a declaration's doc comment, or null if it has none. */
function commentOf(node: Node): string | null {
  const comment = node.jsDoc?.at(-1)?.getText(node.getSourceFile());
  return comment === undefined ? null : textOfComment(comment);
}

const codeBlock = (code: string): string => `\`\`\`ts\n${shorten(code)}\n\`\`\``;

/**
 * Returns the reference entry for an export. For a class, it also returns an entry for each public
 * member.
 */
function describeExport({ name, node }: Export): readonly ReferenceEntry[] {
  const comment = commentOf(node);
  if (comment === null) missing.push(name);
  // The table in errors.md already lists the codes, with their meanings.
  if (name === "ErrorCode") return [{ name, isType: true, blocks: [comment ?? ""] }];
  const code = codeOf(node);
  if (!isClassDeclaration(node)) {
    const blocks = [comment ?? "", codeBlock(code)];
    return [{ name, isType: isTypeAliasDeclaration(node), blocks }];
  }
  const members = node.members.filter(
    (member) => !/^(#|private |\[|readonly name\b)/.test(codeOf(member)),
  );
  const head = code.slice(0, code.indexOf(" {"));
  const signature = head === `class ${name}` ? [] : [codeBlock(head)];
  const entry = { name, isType: false, blocks: [comment ?? "", ...signature] };
  return [entry, ...describeMembers(name, members)];
}

/**
 * Returns one entry per class member. An overload without a comment is added to the code block of
 * the previous overload, and one that repeats an earlier signature is left out.
 */
function describeMembers(className: string, members: readonly Node[]): readonly ReferenceEntry[] {
  const nameOf = (member: Node): string => `${className}.${/\w+(?=[?(<:])/.exec(codeOf(member))}`;
  return [...Map.groupBy(members, nameOf)].map(([name, overloads]) => {
    const blocks: string[] = [];
    for (const overload of overloads) {
      const code = codeOf(overload);
      if (blocks.includes(codeBlock(code))) continue;
      const comment = commentOf(overload);
      if (comment !== null) blocks.push(comment, codeBlock(code));
      else if (blocks.length === 0) missing.push(name);
      else blocks.push(blocks.pop()!.replace(/\n```$/, `\n${shorten(code)}\n\`\`\``));
    }
    return { name, isType: false, blocks };
  });
}

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-types-"));
const missing: string[] = [];
const entries: ReferenceEntry[] = [];
writeDeclarations(folder);
const api = new API({ cwd: folder });
for (const path of Object.values(entryPoints)) {
  const file = join(folder, `${path}.d.ts`);
  const snapshot = await api.createSnapshot({ openFiles: [file] });
  const project = await snapshot.getDefaultProjectForFile(file);
  const exports = await exportsOf(project!, file);
  entries.push(...exports.flatMap(describeExport));
}
await api.close();
rmSync(folder, { recursive: true });

if (missing.length > 0) throw new Error(`these exports have no comment: ${missing.join(", ")}`);

const readPage = (path: string): string => readFileSync(join(root, path), "utf8");

function updatePage(path: string, text: string): void {
  if (!flags.check) writeFileSync(join(root, path), text);
  else if (readPage(path) !== text) throw new Error(`${path} is outdated: bun run build reference`);
}

const pages = { ...libraryPages(entries), commands: await commandsPage(), metrics: metricsPage() };
for (const [name, blocks] of Object.entries(pages))
  updatePage(`docs/reference/${name}.md`, `${blocks.join("\n\n")}\n`);
for (const path of pagesWithTables) updatePage(path, withCurrentTables(readPage(path)));
