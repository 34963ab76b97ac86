import type { ComponentProps } from "react";

type Props = ComponentProps<"section"> & { label: string };

/** A region whose content may overflow. */
export function ScrollArea({ label, className = "", ...rest }: Props) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: scrolling by keyboard requires focus
    <section className={`scroll-area ${className}`} aria-label={label} tabIndex={0} {...rest} />
  );
}
