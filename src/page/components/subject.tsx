/** Names what a question or a message is about, because the user may be looking at something else. */
import { upperFirst } from "../format.ts";
import { Name } from "./stored-text.tsx";

/** For example, the label "the TTL of key" and a key. The name is a binary string, or empty. */
export type Subject = { readonly label: string; readonly name: string };

export function SubjectName(props: { readonly subject: Subject; readonly isFirst?: boolean }) {
  const { label, name } = props.subject;
  return (
    <>
      {props.isFirst === true ? upperFirst(label) : label}
      {name === "" ? null : (
        <>
          {" "}
          <Name name={name} />
        </>
      )}
    </>
  );
}
