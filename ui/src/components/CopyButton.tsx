import { Check, Copy, X } from "lucide-react";
import { useState } from "react";

const ICONS = { Copy, Copied: Check, "The browser denied access to the clipboard": X };

export function CopyButton({ text }: { text: string }) {
  const [label, setLabel] = useState<keyof typeof ICONS>("Copy");
  const Icon = ICONS[label];

  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
      setLabel("Copied");
    } catch {
      setLabel("The browser denied access to the clipboard");
    }
    setTimeout(() => setLabel("Copy"), 2000);
  }

  return (
    <button type="button" className="icon-button" aria-label={label} title={label} onClick={copy}>
      <Icon size={14} />
    </button>
  );
}
