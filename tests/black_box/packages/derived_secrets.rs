//! A secret that contains a password follows it, whichever command changes either.

use std::io::{Seek as _, Write as _};

use super::Fixture;

#[test]
fn a_url_follows_a_password_that_is_chosen_before_or_after_the_install() {
    let it = Fixture::new();
    let url = "secrets: {url: {generate: template, template: 'db://$(vars.text):$(secrets.password)@db'}, ";
    it.catalog
        .edit("db/package.yaml", "secrets: {", url)
        .unwrap();
    let dev = it.dev(&[]);
    let choose = |password: &str| {
        let mut input = tempfile::tempfile().unwrap();
        writeln!(input, "{password}").unwrap();
        input.rewind().unwrap();
        let mut encrypt = dev.command(&["secret", "encrypt", "db-password"]);
        let output = encrypt.stdin(input).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        it.repo.commit("choose a password").unwrap();
    };
    let url = || dev.ok(&["secret", "show", "db-url"]).unwrap();
    choose("first");
    it.ok(&dev, "install @/db");
    assert_eq!(url(), "db://hello:first@db");
    choose("p@ss");
    assert_eq!(url(), "db://hello:p%40ss@db");
    it.ok(&dev, "upgrade db --set text=shop");
    assert_eq!(url(), "db://shop:p%40ss@db");

    it.refused(
        &it.offline(),
        "upgrade db --set text=cart",
        5,
        "would keep its old value",
    );
    let moved = dev
        .run(&["secret", "encrypt", "db-password", "--on-members"])
        .unwrap();
    assert_eq!(
        (moved.code, it.status()),
        (Some(5), String::new()),
        "{moved}"
    );
}
