import { useCommit } from "@/api/useCommit";
import { RevisionLink } from "@/components/links";

interface Props {
  source: string;
  revision: string;
  author?: string | null;
}

/** A link to a commit, with its subject if the repository can be read. */
export function Revision({ source, revision, author }: Props) {
  const commit = useCommit(source, revision);
  return (
    <span>
      <RevisionLink source={source} revision={revision} /> {commit?.subject}{" "}
      {author && <span className="muted">· {author}</span>}
    </span>
  );
}
