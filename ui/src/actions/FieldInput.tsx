import { type ChangeEvent, useId } from "react";
import type { Field } from "./action";

export function FieldInput({ field }: { field: Field }) {
  const id = useId();
  const { name, label, hint, required, options, multiline, validate } = field;
  const common = { id, name, required, "aria-describedby": hint && `${id}-hint` };
  const check = ({ target }: ChangeEvent<HTMLInputElement | HTMLTextAreaElement>) =>
    target.setCustomValidity(validate?.(target.value) ?? "");
  return (
    <div className={options ? "field" : "field action-text"}>
      <label htmlFor={id}>
        {label} {!required && !options && <span className="muted">(optional)</span>}
      </label>
      {options ? (
        <select {...common}>
          {Object.entries(options).map(([value, text]) => (
            <option key={value} value={value}>
              {text}
            </option>
          ))}
        </select>
      ) : multiline ? (
        <textarea {...common} className="mono" rows={3} spellCheck={false} onChange={check} />
      ) : (
        <input {...common} autoComplete="off" pattern=".*\S.*" onChange={check} />
      )}
      {hint && (
        <span id={`${id}-hint`} className="muted">
          {hint}
        </span>
      )}
    </div>
  );
}
