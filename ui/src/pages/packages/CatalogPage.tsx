import { Link } from "wouter";
import { Badge } from "@/components/Badge";
import { Empty } from "@/components/Empty";
import { SearchFilter, Toolbar } from "@/components/filters";
import { Loaded } from "@/components/Loaded";
import { Page } from "@/components/Page";
import { useParam } from "@/shell/useParam";
import { Installed } from "./Installed";
import { Level } from "./Level";
import { type Package, packageHref, useCatalog } from "./usePackages";
import "./packages.css";

function Tile({ item }: { item: Package }) {
  return (
    <li className="card package-tile">
      <div className="row">
        <h2 className="grow">
          <Link href={packageHref(`/${item.name}`)}>{item.name}</Link>
        </h2>
        <Level item={item} />
        <span className="muted">{item.version}</span>
      </div>
      <p className="grow">{item.description}</p>
      <div className="labels">
        {item.keywords.map((keyword) => (
          <Badge key={keyword}>{keyword}</Badge>
        ))}
      </div>
    </li>
  );
}

export function CatalogPage() {
  const words = useParam("q")[0].toLowerCase().split(/\s+/);
  const matches = (...texts: string[]) =>
    words.every((word) => texts.join(" ").toLowerCase().includes(word));
  return (
    <Page title="Packages" subtitle="The built-in catalog. Installing a package is a commit.">
      <Toolbar>
        <SearchFilter label="Search packages" />
      </Toolbar>
      <Loaded query={useCatalog()}>
        {({ items }) => {
          const found = items.filter((it) => matches(it.name, it.description, ...it.keywords));
          const isFound = (name: string) => found.some((item) => item.name === name);
          return (
            <>
              <Installed matches={(it) => isFound(it.package) || matches(it.name, it.package)} />
              {found.length === 0 ? (
                <Empty title="No package matches" />
              ) : (
                <ul className="package-tiles" aria-label="Catalog">
                  {found.map((item) => (
                    <Tile key={item.name} item={item} />
                  ))}
                </ul>
              )}
            </>
          );
        }}
      </Loaded>
    </Page>
  );
}
