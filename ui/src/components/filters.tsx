import { Search } from "lucide-react";
import type { ReactNode } from "react";
import { useParam } from "@/shell/useParam";

export function Toolbar({ children }: { children: ReactNode }) {
  return <div className="toolbar">{children}</div>;
}

interface SearchProps {
  label: string;
  name?: string;
  placeholder?: string;
}

/** A text filter bound to the query parameter `name`. */
export function SearchFilter({ label, name = "q", placeholder = label }: SearchProps) {
  const [value, setValue] = useParam(name);
  return (
    <div className="search-filter">
      <Search size={14} />
      <input
        type="search"
        aria-label={label}
        placeholder={placeholder}
        spellCheck={false}
        autoCapitalize="none"
        value={value}
        onChange={(event) => setValue(event.target.value)}
      />
    </div>
  );
}

interface SelectProps {
  label: string;
  name: string;
  options: readonly (string | { value: string; label: string })[];
  /** The text of the option that clears the filter. */
  unset?: string;
}

/** A choice bound to the query parameter `name`. */
export function SelectFilter({ label, name, options, unset = `${label}: all` }: SelectProps) {
  const [value, setValue] = useParam(name);
  const choices = options.map((option) =>
    typeof option === "string" ? { value: option, label: option } : option,
  );
  // A link may carry a value that is no longer offered, and an active filter must be visible.
  if (value && !choices.some((choice) => choice.value === value)) {
    choices.push({ value, label: value });
  }
  return (
    <select
      aria-label={label}
      className={value ? "active" : undefined}
      value={value}
      onChange={(event) => setValue(event.target.value)}
    >
      <option value="">{unset}</option>
      {choices.map((choice) => (
        <option key={choice.value} value={choice.value}>
          {choice.label}
        </option>
      ))}
    </select>
  );
}

/** A checkbox that sets the query parameter `name` to `true`. */
export function CheckFilter({ label, name }: { label: string; name: string }) {
  const [value, setValue] = useParam(name);
  return (
    <label className="check">
      <input
        type="checkbox"
        checked={value === "true"}
        onChange={(event) => setValue(event.target.checked ? "true" : "")}
      />
      {label}
    </label>
  );
}
