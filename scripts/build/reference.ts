/** `bun run build reference`: writes the pages of docs/reference that follow from the source. */

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { isClassDeclaration, isTypeAliasDeclaration, type Node } from "typescript/unstable/ast";
import { API, type Project, SymbolFlags } from "typescript/unstable/async";
import { parseCommandLine, toggle } from "../shared/command-line.ts";
import { root } from "../shared/programs.ts";
import { entryPoints, writeDeclarations } from "./declarations.ts";
import { commandsPage, metricsPage } from "./reference-pages.ts";

const { flags } = parseCommandLine({
  name: "build reference",
  description:
    "Writes library.md, commands.md and metrics.md in docs/reference from the source. An export without a comment is an error.",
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

/** docs/compatibility.md says what each feature level lacks. Editors still show these sentences. */
const withoutLevels = (comment: string): string =>
  comment.replaceAll(/\s+Needs\s+feature\s+level\s+\d\./g, "");

const textOfComment = (comment: string): string =>
  withoutLevels(comment.replaceAll(/^\/\*\* ?|\s*\*\/$|^ *\*(?!\/) ?/gm, "").trim());

/** The declaration without its comment. TypeScript indents it by four spaces a level. */
function codeOf(node: Node): string {
  const text = node.getText(node.getSourceFile()).replace(/^export (declare )?/, "");
  const [, indent = ""] = /\n( *).*$/.exec(text) ?? [];
  return text.replaceAll(`\n${indent}`, "\n").replaceAll(/^( +)\1/gm, "$1");
}

/** Leaves out what the introduction says once, and gives the fields line comments. */
const shorten = (code: string): string =>
  code
    .replaceAll(/^( *)readonly (?=[\w"])/gm, "$1")
    .replaceAll("options?: CallOptions)", "options?)")
    .replaceAll(/^( *)(\/\*\*[\s\S]*?\*\/)/gm, (_, indent: string, comment: string) =>
      textOfComment(comment).replaceAll(/^/gm, `${indent}// `),
    );

/** Null if there is no comment. */
function commentOf(node: Node): string | null {
  const comment = node.jsDoc?.at(-1)?.getText(node.getSourceFile());
  return comment === undefined ? null : textOfComment(comment);
}

const codeBlock = (code: string): string => `\`\`\`ts\n${shorten(code)}\n\`\`\``;

/** What a program calls first comes first. */
function rankOf({ node }: Export): number {
  if (isTypeAliasDeclaration(node)) return 3;
  if (!isClassDeclaration(node)) return 0;
  return /\bclass \w+ extends /.test(codeOf(node)) ? 2 : 1;
}

/** A class is described by its members, a type and a function by their code. */
function describeExport({ name, node }: Export): readonly string[] {
  const comment = commentOf(node);
  if (comment === null) missing.push(name);
  const code = codeOf(node);
  const heading = [`### ${name}`, comment ?? ""];
  if (!isClassDeclaration(node)) return [...heading, codeBlock(code)];
  const members = node.members.filter(
    (member) => !/^(#|private |\[|readonly name\b)/.test(codeOf(member)),
  );
  const head = code.slice(0, code.indexOf(" {"));
  const signature = head === `class ${name}` ? [] : [codeBlock(head)];
  return [...heading, ...signature, ...describeMembers(name, members)];
}

/** Signatures of one method without a comment follow the one that has it. */
function describeMembers(className: string, members: readonly Node[]): readonly string[] {
  const parts: string[] = [];
  let lastName = "";
  for (const member of members) {
    const code = codeOf(member);
    const [name = ""] = /\w+(?=[?(<:])/.exec(code) ?? [];
    const comment = commentOf(member);
    if (name !== lastName) parts.push(`#### ${className}.${name}`);
    if (comment !== null) parts.push(comment, codeBlock(code));
    else if (name === lastName)
      parts.push(parts.pop()!.replace(/\n```$/, `\n${shorten(code)}\n\`\`\``));
    else missing.push(`${className}.${name}`);
    lastName = name;
  }
  return parts;
}

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-types-"));
const missing: string[] = [];
const parts = [
  "# Reference of the library",
  "All exports, from the comments of the code (`bun run build reference`). The [guides](../README.md#guides) have an example of each call.",
  "Fields are read-only, and `options?` without a type is [`CallOptions`](#calloptions). [Compatibility](../compatibility.md#below-the-latest-level) says which calls need an upgraded cluster.",
];
writeDeclarations(folder);
const api = new API({ cwd: folder });
for (const [entryPoint, path] of Object.entries(entryPoints)) {
  const file = join(folder, `${path}.d.ts`);
  const snapshot = await api.updateSnapshot({ openFiles: [file] });
  const project = await snapshot.getDefaultProjectForFile(file);
  const exports = await exportsOf(project!, file);
  parts.push(`## rusty-boat${entryPoint.slice(1)}`);
  parts.push(...exports.toSorted((a, b) => rankOf(a) - rankOf(b)).flatMap(describeExport));
}
await api.close();
rmSync(folder, { recursive: true });

if (missing.length > 0) throw new Error(`these exports have no comment: ${missing.join(", ")}`);
const pages = { library: parts, commands: await commandsPage(), metrics: metricsPage() };
for (const [name, blocks] of Object.entries(pages)) {
  const page = `docs/reference/${name}.md`;
  const text = `${blocks.join("\n\n")}\n`;
  if (!flags.check) writeFileSync(join(root, page), text);
  else if (readFileSync(join(root, page), "utf8") !== text)
    throw new Error(`${page} is outdated: bun run build reference`);
}
