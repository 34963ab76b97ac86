//! What a lockfile may contain.

use kelson_dependencies::Client::{Conda, Debian, Maven, Pip};
use kelson_dependencies::{Client, Error, Lockfile};

fn parse(client: Client, text: &str) -> Result<String, Error> {
    let sum = "0a".repeat(32);
    let lockfile = Lockfile::parse(client, &text.replace("SUM", &sum))?;
    Ok(lockfile.to_string().replace(&sum, "SUM"))
}

#[test]
fn comments_spacing_and_repetitions_do_not_change_a_lockfile() {
    for (client, written, canonical) in [
        (
            Maven,
            "# a\n\n g:a:1:jar  SUM # b\r\ng:a:1 SUM",
            "g:a:1 SUM\n",
        ),
        (
            Maven,
            "g:a_2.13:1:jar:linux-x86_64 SUM",
            "g:a_2.13:1:jar:linux-x86_64 SUM\n",
        ),
        (
            Pip,
            "Py_Yaml[c]==6.0 ; os_name == 'posix' \\\n  --hash=sha256:SUM \\\n  --hash=sha256:SUM\n  # via a",
            "py-yaml==6.0 ; os_name == 'posix' --hash=sha256:SUM --hash=sha256:SUM\n",
        ),
        (
            Conda,
            "linux-64 _a=1!2.0=h0_1 SUM",
            "linux-64 _a=1!2.0=h0_1 SUM\n",
        ),
        (
            Conda,
            "go-program  a=example.org/a,no_b,c",
            "go-program a=example.org/a,no_b,c\n",
        ),
        (
            Debian,
            "amd64 g++=4:12~b+d-3 SUM",
            "amd64 g++=4:12~b+d-3 SUM\n",
        ),
    ] {
        assert_eq!(parse(client, written).unwrap(), canonical);
    }
}

#[test]
fn options_urls_markup_and_moving_versions_are_rejected_without_being_quoted() {
    for (client, line) in [
        (Maven, "g:a:1"),
        (Maven, "g:a:1 abc"),
        (Maven, "g:a:1</version> SUM"),
        (Maven, "g:a:${env.HOME} SUM"),
        (Maven, "g:..:1 SUM"),
        (Maven, "g:a/b:1 SUM"),
        (Maven, "g:a:[1,) SUM"),
        (Maven, "g:a:1-SNAPSHOT SUM"),
        (Maven, "g:a:LATEST SUM"),
        (Maven, "g:a:1:jar:b:c SUM"),
        (Pip, "a==1"),
        (Pip, "a>=1 --hash=sha256:SUM"),
        (Pip, "a==1.* --hash=sha256:SUM"),
        (Pip, "--index-url https://me:hunter2@example.org"),
        (Pip, "a==1 --hash=sha256:SUM --global-option=x"),
        (Pip, "a==1 ; os_name -r other --hash=sha256:SUM"),
        (Pip, "a @ https://example.org/a==1 --hash=sha256:SUM"),
        (Pip, "a==${HOME} --hash=sha256:SUM"),
        (Conda, "linux-64 other::a=1=b SUM"),
        (Conda, "linux-64 --file=1=b SUM"),
        (Conda, "linux-64 a=1=* SUM"),
        (Conda, "go-program ../a=example.org/a"),
        (Conda, "go-program a=-toolexec"),
        (Conda, "go-program a=example.org/..."),
        (Conda, "go-program a=example.org/a,-toolexec=b"),
        (Conda, "go-module example.org/a@v1.0.0 SUM SUM"),
        (Conda, "linux-64 a=1=b.conda SUM"),
        (Debian, "amd64 -oDir=1 SUM"),
        (Debian, "amd64 ./a=1 SUM"),
        (Debian, "amd64 a=1;id SUM"),
    ] {
        let error = parse(client, &format!("# first\n{line}"))
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("line 2 of the lockfile: expected"),
            "{line}: {error}"
        );
        assert!(!error.contains(line), "{error}");
    }
}

#[test]
fn a_lockfile_has_packages_and_one_entry_for_each() {
    let twice = parse(Debian, "all a=1 SUM\nall a=2 SUM")
        .unwrap_err()
        .to_string();
    assert!(
        twice.ends_with("all a has another entry in line 1"),
        "{twice}"
    );
    assert!(matches!(parse(Pip, "# nothing"), Err(Error::Invalid(_))));
}
