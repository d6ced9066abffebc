/** Finds the public calls whose results can be cut off, from the types of the entry points. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { API, SignatureKind, SymbolFlags, type Type, TypeFlags } from "typescript/async";
import { createFileSystemLayer } from "typescript/fs";

const root = join(import.meta.dir, "../../..");
const source = join(root, "src");

/** Far enough to reach the argument of a callback, or the field of a result in a promise. */
const depthMax = 3;

/**
 * Returns the exported functions and the methods of exported classes that return a collection or a
 * number, as in `Queue.list`. The collection can also be a field of the result, or be passed to a
 * callback in the style of Node.js.
 */
export async function listCallsWithCollections(): Promise<string[]> {
  const { exports } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  const files = Object.values(exports).flatMap(({ bun }) => (bun ? join(root, bun) : []));
  const config = join(root, "tsconfig.results.json");
  const configText = JSON.stringify({ extends: "./tsconfig.json", files, include: [] });
  const fileSystem = createFileSystemLayer([[config, configText]]);
  const api = new API({ cwd: root });
  try {
    const snapshot = await api.createSnapshot({ openProjects: [config], fileSystem });
    const { checker, program } = snapshot.getProjects()[0]!;
    const publicMembersOf = async (type: Type) => {
      const members = [];
      for (const member of await checker.getPropertiesOfType(type)) {
        const isOwn = member.declarations.some(({ path }) => path.startsWith(source));
        if (!isOwn || /^(__)?#/.test(member.name)) continue;
        const tags = await member.getJsDocTags(checker);
        if (tags.some(({ name }) => name === "internal")) continue;
        members.push({ name: member.name, type: (await checker.getTypeOfSymbol(member))! });
      }
      return members;
    };
    const some = async (types: readonly Type[], depth: number): Promise<boolean> =>
      (await Promise.all(types.map((type) => isCollection(type, depth)))).includes(true);
    const isCollection = async (type: Type, depth: number): Promise<boolean> => {
      if (type.isUnionType() || type.isIntersectionType())
        return some(await type.getTypes(), depth);
      if ((type.flags & TypeFlags.Number) !== 0) return depth === 0;
      if (!type.isObjectType() || depth > depthMax) return false;
      const symbol = await type.getSymbol();
      if (symbol?.name === "Promise") return some(await checker.getTypeArguments(type), depth);
      if (symbol?.name === "Uint8Array") return false;
      const properties = await checker.getPropertiesOfType(type);
      if (properties.some(({ name }) => /^__@(async)?iterator/i.test(name))) return true;
      // The methods of a class are listed under its own name.
      if (symbol !== undefined && (symbol.flags & SymbolFlags.Class) !== 0) return false;
      const fields = (await publicMembersOf(type)).map((member) => member.type);
      return some(fields, depth + 1);
    };
    const parametersOf = async (signature): Promise<Type[]> =>
      Promise.all((await signature.getParameters()).map((one) => checker.getTypeOfSymbol(one)));
    const signaturesOf = async (type: Type) =>
      checker.getSignaturesOfType(await checker.getNonNullableType(type), SignatureKind.Call);
    const resultsOf = async (type: Type): Promise<Type[]> => {
      const results = [];
      for (const signature of await signaturesOf(type)) {
        results.push(await checker.getReturnTypeOfSignature(signature));
        for (const parameter of await parametersOf(signature))
          for (const callback of await signaturesOf(parameter))
            if ((await callback.getParameters())[0]?.name === "error")
              results.push(...(await parametersOf(callback)).slice(1));
      }
      return results;
    };
    const calls = new Set<string>();
    for (const file of files) {
      const module = await checker.getSymbolAtLocation((await program.getSourceFile(file))!);
      for (const alias of await checker.getExportsOfModule(module!)) {
        const isAlias = (alias.flags & SymbolFlags.Alias) !== 0;
        const symbol = isAlias ? await checker.getAliasedSymbol(alias) : alias;
        const isType = (symbol.flags & SymbolFlags.Type) !== 0;
        const candidates = isType
          ? (await publicMembersOf(await checker.getDeclaredTypeOfSymbol(symbol))).map(
              ({ name, type }) => ({
                name: `${alias.name}.${name.replace(/^__|@\d+$/g, "")}`,
                type,
              }),
            )
          : [{ name: alias.name, type: (await checker.getTypeOfSymbol(symbol))! }];
        for (const { name, type } of candidates)
          if (await some(await resultsOf(type), 0)) calls.add(name);
      }
    }
    return [...calls].sort();
  } finally {
    await api.close();
  }
}
