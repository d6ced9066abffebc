/**
 * Lists the options and positional parameters of the package's functions, constructors and methods,
 * as their types declare them.
 */
import { join } from "node:path";
import {
  API,
  SignatureKind,
  SymbolFlags,
  type Type,
  type Symbol as TypeSymbol,
} from "typescript/async";
import { entryPoints } from "../../../scripts/build/declarations.ts";

const source = join(import.meta.dir, "../../../src");

type PublicArguments = {
  /**
   * Maps each object that a caller can pass to its fields, and those to whether they are optional. A
   * path such as `Boat#txn(1).do[put]` names the parameter, the fields that lead to the object, and
   * the first required field if the object is one of several alternatives.
   */
  readonly options: ReadonlyMap<string, Record<string, boolean>>;
  /** The paths of all parameters that are not called `options`, such as `Boat#put(2)`. */
  readonly positionals: ReadonlySet<string>;
};

export async function listArguments(): Promise<PublicArguments> {
  const api = new API({ cwd: source });
  try {
    const snapshot = await api.createSnapshot({
      openProjects: [join(source, "library/tsconfig.json")],
    });
    const { checker, program } = snapshot.getProjects()[0]!;
    const options = new Map<string, Record<string, boolean>>();
    const positionals = new Set<string>();

    const isPublic = async (symbol: TypeSymbol): Promise<boolean> =>
      symbol.declarations.some(({ path }) => path.startsWith(source)) &&
      !/^(__)?[#@]/.test(symbol.name) &&
      !(await checker.getJsDocTagsOfSymbol(symbol)).some(({ name }) => name === "internal");

    async function propertiesOf(type: Type): Promise<TypeSymbol[]> {
      const properties = await checker.getPropertiesOfType(type);
      const verdicts = await Promise.all(properties.map(isPublic));
      return properties.filter((_, at) => verdicts[at]);
    }

    /** Returns the plain objects that a value of this type can be, or hold as an array's items. */
    async function objectsOf(type: Type | undefined): Promise<Type[]> {
      if (type === undefined) return [];
      if (type.isTypeParameter()) return objectsOf(await checker.getBaseConstraintOfType(type));
      if (type.isUnionType())
        return (await Promise.all((await type.getTypes()).map(objectsOf))).flat();
      if (!type.isObjectType() && !type.isIntersectionType()) return [];
      const symbol = await type.getSymbol();
      if (symbol !== undefined && (symbol.flags & SymbolFlags.Class) !== 0) return [];
      if (type.isTypeReference() && /^(Readonly)?Array$|^Iterable$/.test(symbol?.name ?? ""))
        return objectsOf((await checker.getTypeArguments(type))[0]);
      return (await propertiesOf(type)).length > 0 ? [type] : [];
    }

    async function visitArgument(path: string, type: Type | undefined): Promise<void> {
      const objects = await objectsOf(type);
      for (const object of objects) {
        const properties = await propertiesOf(object);
        const isOptional = ({ flags }: TypeSymbol) => (flags & SymbolFlags.Optional) !== 0;
        const required = properties.find((property) => !isOptional(property));
        const holder = objects.length > 1 && required ? `${path}[${required.name}]` : path;
        for (const property of properties) {
          options.set(holder, { ...options.get(holder), [property.name]: isOptional(property) });
          if (property.name === "schema") continue;
          await visitArgument(
            `${holder}.${property.name}`,
            await checker.getTypeOfSymbol(property),
          );
        }
      }
    }

    async function visitCallable(path: string, type: Type | undefined): Promise<void> {
      if (type === undefined) return;
      for (const kind of [SignatureKind.Call, SignatureKind.Construct])
        for (const signature of await checker.getSignaturesOfType(type, kind))
          for (const [at, parameter] of (await signature.getParameters()).entries()) {
            if (parameter.name !== "options") positionals.add(`${path}(${at + 1})`);
            await visitArgument(`${path}(${at + 1})`, await checker.getTypeOfSymbol(parameter));
          }
    }

    for (const file of Object.values(entryPoints)) {
      const module = await checker.getSymbolAtLocation(
        (await program.getSourceFile(join(source, `${file}.ts`)))!,
      );
      for (const alias of await checker.getExportsOfModule(module!)) {
        const isAlias = (alias.flags & SymbolFlags.Alias) !== 0;
        const symbol = isAlias ? await checker.getAliasedSymbol(alias) : alias;
        if (!(await isPublic(symbol))) continue;
        const name = symbol.name === "default" ? file : symbol.name;
        const isClass = (symbol.flags & SymbolFlags.Class) !== 0;
        // Users construct the adapters, but the library constructs its own objects and errors.
        const isCalled = !isClass || file.startsWith("adapters/") || name === "SnoozeError";
        if ((symbol.flags & SymbolFlags.Value) !== 0 && isCalled)
          await visitCallable(name, await checker.getTypeOfSymbol(symbol));
        if (!isClass) continue;
        for (const member of await propertiesOf(await checker.getDeclaredTypeOfSymbol(symbol)))
          await visitCallable(`${name}#${member.name}`, await checker.getTypeOfSymbol(member));
      }
    }
    return { options, positionals };
  } finally {
    await api.close();
  }
}
