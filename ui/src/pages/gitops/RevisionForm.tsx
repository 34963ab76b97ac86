import { type ReactNode, useId, useState } from "react";
import { useLocation, useSearch } from "wouter";
import { useApi } from "@/api/useApi";
import { scoped } from "@/shell/useNamespace";
import "./gitops.css";

interface Props {
  source: string;
  picker: ReactNode;
  /** Each input is bound to the query parameter `name`. */
  inputs: { name: string; label: string; placeholder: string; required?: boolean }[];
  submit: string;
  onSubmit(): void;
}

/** A form for branch names and commit hashes, which suggests those of the source. */
export function RevisionForm({ source, picker, inputs, submit, onSubmit }: Props) {
  const id = useId();
  const [path, navigate] = useLocation();
  const current = new URLSearchParams(useSearch());
  // Listing branches contacts the git server, so it waits until an input is used.
  const [enabled, setEnabled] = useState(false);
  const branches = useApi("/v1/git/branches", { source }, { enabled, live: false });
  const commits = useApi("/v1/git/commits", { source }, { enabled, live: false });
  return (
    <form
      className="revision-form"
      onSubmit={(event) => {
        event.preventDefault();
        const values = [...new FormData(event.currentTarget)].map(([name, value]) => [
          name,
          String(value).trim(),
        ]);
        navigate(scoped(path, { source, ...Object.fromEntries(values) }));
        onSubmit();
      }}
    >
      {picker}
      {inputs.map(({ label, ...input }) => (
        <label key={input.name} className="field">
          {label}
          <input
            key={current.get(input.name)}
            {...input}
            list={id}
            defaultValue={current.get(input.name) ?? ""}
            autoComplete="off"
            autoCapitalize="none"
            spellCheck={false}
            onFocus={() => setEnabled(true)}
          />
        </label>
      ))}
      <datalist id={id}>
        {branches.data?.items.map(({ name }) => (
          <option key={name} value={name} />
        ))}
        {commits.data?.items.map(({ revision, subject }) => (
          <option key={revision} value={revision.slice(0, 10)} label={subject} />
        ))}
      </datalist>
      <button type="submit" className="button primary">
        {submit}
      </button>
    </form>
  );
}
