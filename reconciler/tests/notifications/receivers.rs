//! Webhooks and commands: what they are given, who may use them, and what happens when they fail.

use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt as _;
use kelson_model::declared::Recipient;
use kelson_model::history::{Happening, Outcome};
use kelson_reconciler::notify::DeliveryLimits;
use kelson_trust::Secret;
use serde_json::Value;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::time::timeout;

use crate::member::{Member, brisk, happening, to};
use crate::server::{DEADLINE, Server};

async fn hook(member: &Member, name: &str) -> Server {
    let server = Server::start().await;
    member.holds(name, &[("endpoint", &format!("{}/SECRET", server.url))]);
    server
}

#[tokio::test]
async fn a_webhook_gets_signed_json_in_which_a_commit_mentions_no_user() {
    // The second case of RFC 4231.
    let known = Secret::new("Jefe").mac_of(&[b"what do ya want for nothing?"]);
    assert!(
        known
            .expose()
            .starts_with("5bdcc146bf60754e6a042426089575c7")
    );
    let member = Member::start(brisk());
    let server = hook(&member, "chat").await;
    member.holds("chat", &[("signing-key", "SECRET")]);
    let recipients = [Recipient {
        on: vec![Outcome::Degraded],
        template: Some("<!here> ${source}: ${message}".to_owned()),
        ..to("chat")
    }];
    member.send_notification(&recipients, &happening(1, Outcome::Applied));
    let mut degraded = happening(2, Outcome::Degraded);
    degraded.message = "<!channel>".to_owned();
    member.send_notification(&recipients, &degraded);

    let request = server.next().await;
    assert_eq!(request.line, "POST /SECRET");
    assert_eq!(request.headers["content-type"], "application/json");
    let signed = format!("{}.{}", request.headers["x-kelson-timestamp"], request.body);
    let signature = Secret::new("SECRET").mac_of(&[signed.as_bytes()]);
    let shown = &request.headers["x-kelson-signature"];
    assert_eq!(*shown, format!("sha256={}", signature.expose()));
    let body = request.answer(200, "", Value::Null).await;
    assert_eq!(body["text"], "<!here> Source/shop: &lt;!channel&gt;");
    assert_eq!(body["happening"], serde_json::to_value(degraded).unwrap());
}

fn transition(number: u64, outcome: Outcome) -> Happening {
    let alert = serde_json::json!({
        "object": {"kind": "Service", "namespace": "shop", "name": "web"}, "source": "Source/shop",
        "severity": "critical", "reason": "Unavailable", "since": "2026-01-02T03:04:05Z",
    });
    Happening {
        alert: serde_json::from_value(alert).unwrap(),
        ..happening(number, outcome)
    }
}

#[tokio::test]
async fn a_rejected_alert_is_retried_and_its_receiver_is_failing_until_it_is_delivered() {
    let member = Member::start(brisk());
    let (server, notifier) = (
        hook(&member, "pager").await,
        member.notifier.as_ref().unwrap(),
    );
    let delivery = notifier.notify(&[to("pager")], &transition(1, Outcome::Firing));
    for _ in 0..5 {
        assert_eq!(server.hear(404).await, 1);
    }
    let failure = notifier.failures(|_, _| true).pop().unwrap();
    assert_eq!(
        (&*failure.receiver, &*failure.error),
        ("pager", "it returned 404")
    );
    assert_eq!(server.hear(200).await, 1);
    timeout(DEADLINE, delivery.unwrap().settled(drop))
        .await
        .unwrap();
    assert_eq!(notifier.failures(|_, _| true), []);
}

#[tokio::test]
async fn a_rejected_alert_blocks_no_later_event_and_ends_with_its_resolution() {
    let mut member = Member::start(DeliveryLimits {
        backoff: Duration::from_millis(500),
        ..brisk()
    });
    let server = hook(&member, "pager").await;
    member.send_notification(&[to("pager")], &transition(1, Outcome::Firing));
    member.applied("pager", 2);
    assert_eq!((server.hear(400).await, server.hear(200).await), (1, 2));
    let only_firing = Recipient {
        on: vec![Outcome::Firing],
        ..to("pager")
    };
    member.send_notification(&[only_firing], &transition(3, Outcome::Resolved));
    assert!(member.dropped().await.contains("the alert has changed"));
}

#[tokio::test]
async fn an_alert_reaches_subscribers_of_degraded_and_outlasts_the_limit_on_attempts() {
    let member = Member::start(brisk());
    let server = hook(&member, "pager").await;
    let recipients = [Recipient {
        on: vec![Outcome::Degraded],
        ..to("pager")
    }];
    let firing = transition(2, Outcome::Firing);
    member.send_notification(&recipients, &happening(1, Outcome::Resolved));
    member.send_notification(&recipients, &firing);
    for status in [503, 503, 503, 503, 503, 200] {
        assert_eq!(server.hear(status).await, 2);
    }
}

#[tokio::test]
async fn what_may_pass_is_tried_again_in_order_and_within_a_limit() {
    let mut member = Member::start(brisk());
    let server = hook(&member, "chat").await;
    (1..=5).for_each(|number| member.applied("chat", number));
    drop(server.next().await);
    for (number, status) in [(1, 429), (1, 200), (2, 500), (2, 502), (2, 503), (3, 404)] {
        assert_eq!(server.hear(status).await, number);
    }
    let later = "retry-after: 86400\r\n";
    server.next().await.answer(429, later, Value::Null).await;
    assert_eq!(server.hear(200).await, 5);
    for (number, status) in [(2, 503), (3, 404), (4, 429)] {
        let line = member.dropped().await;
        assert!(line.contains(&format!("number={number}")), "{line}");
        assert!(line.contains(&format!("it returned {status}")), "{line}");
    }
}

#[tokio::test]
async fn a_receiver_that_hangs_delays_no_other_and_its_queue_has_an_end() {
    let mut member = Member::start(DeliveryLimits {
        queue: 2,
        ..brisk()
    });
    let (slow, quick) = (hook(&member, "slow").await, hook(&member, "quick").await);
    member.applied("slow", 1);
    let hanging = slow.next().await;
    (2..=4).for_each(|number| member.applied("slow", number));
    member.applied("quick", 5);
    assert_eq!(quick.hear(200).await, 5);
    assert!(member.dropped().await.contains("number=4"));
    hanging.answer(200, "", Value::Null).await;
    assert_eq!(slow.hear(200).await, 2);
    let _last = slow.next().await;
    member.notifier = None;
    assert!(
        member
            .dropped()
            .await
            .contains("stopped sending notifications")
    );
}

#[tokio::test]
async fn git_reaches_no_receiver_but_those_that_the_member_holds_for_its_source() {
    let mut member = Member::start(brisk());
    let server = hook(&member, "chat").await;
    let endpoint = ("endpoint", server.url.as_str());
    member.holds("../outside", &[endpoint]);
    member.holds(
        "bank",
        &[endpoint, ("sources", "Source/sho\nSource/bank/*")],
    );
    std::fs::remove_file(member.holds("nobodys", &[endpoint]).join("sources")).unwrap();
    member.holds("both", &[endpoint, ("command", "")]);
    member.holds("unsigned", &[endpoint, ("signing-key", "")]);
    member.holds("plain", &[("endpoint", "http://192.0.2.1/SECRET")]);
    member.holds("named", &[("endpoint", "https://a:SECRET@192.0.2.1/")]);
    for (name, why) in [
        ("../outside", "invalid receiver name"),
        ("chat/../chat", "invalid receiver name"),
        ("", "invalid receiver name"),
        ("missing", "is not there"),
        ("nobodys", "sources is not there"),
        ("bank", "does not name this source"),
        ("both", "exactly one"),
        ("unsigned", "is empty"),
        ("plain", "require https"),
        ("named", "user name or password"),
    ] {
        member.applied(name, 1);
        let line = member.dropped().await;
        assert!(line.contains(why), "{line}");
    }
    member.holds("bank", &[("sources", "Source/*")]);
    member.applied("bank", 2);
    let request = server.next().await;
    assert!(request.body.contains("\"number\":2"));
    let elsewhere = format!("location: {}/other\r\n", server.url);
    request.answer(307, &elsewhere, Value::Null).await;
    assert!(member.dropped().await.contains("it returned 307"));
}

#[tokio::test]
async fn a_command_reads_json_in_a_clean_environment_and_may_ask_for_another_try() {
    let mut member = Member::start(DeliveryLimits {
        max_attempts: 12,
        ..brisk()
    });
    let script = "#!/bin/sh\n[ -e env ] || { env > env; exit 75; }\ncat > json\nexit 3";
    let folder = member.holds("run", &[("command", script)]);
    member.applied("run", 1);
    assert!(member.dropped().await.contains("exit status: 3"));
    let read = |name| std::fs::read_to_string(folder.join(name)).unwrap();
    let body: Value = serde_json::from_str(&read("json")).unwrap();
    assert_eq!(body["text"], "Source/shop 0123456 applied: 1 changed");
    assert!(!read("env").contains("CARGO") && !read("env").contains("HOME"));
}

/// A command whose child holds a pipe open for as long as it lives.
fn lingering(member: &Member) -> pipe::Receiver {
    let script = "#!/bin/sh\n(echo; exec sleep 600) > pipe &\nwait";
    let path = member.holds("run", &[("command", script)]).join("pipe");
    let mode = rustix::fs::Mode::RWXU;
    rustix::fs::mkfifoat(rustix::fs::CWD, Path::new(&path), mode).unwrap();
    pipe::OpenOptions::new().open_receiver(path).unwrap()
}

#[tokio::test]
async fn a_command_ends_with_the_notifier_and_so_does_all_that_it_has_started() {
    let mut member = Member::start(DeliveryLimits {
        max_attempts: 12,
        ..brisk()
    });
    let mut pipe = lingering(&member);
    member.applied("run", 1);
    timeout(DEADLINE, pipe.read_u8()).await.unwrap().unwrap();
    member.notifier = None;
    let closed = timeout(DEADLINE, pipe.read_u8()).await.unwrap();
    assert!(closed.is_err());
}

#[tokio::test]
async fn a_slow_receiver_times_out() {
    let mut member = Member::start(DeliveryLimits {
        timeout: Duration::from_millis(20),
        max_attempts: 8,
        ..brisk()
    });
    let _pipe = lingering(&member);
    member.applied("run", 1);
    assert!(member.dropped().await.contains("was killed"));
    let _silent = hook(&member, "chat").await;
    member.applied("chat", 2);
    assert!(member.dropped().await.contains("no answer within"));
}

#[tokio::test]
async fn a_notification_has_settled_once_each_receiver_has_answered() {
    let member = Member::start(brisk());
    let (slow, quick) = (hook(&member, "slow").await, hook(&member, "quick").await);
    let (notifier, row) = (
        member.notifier.as_ref().unwrap(),
        happening(1, Outcome::Applied),
    );
    assert!(notifier.notify(&[], &row).is_none());
    let notification = notifier.notify(&[to("slow"), to("quick")], &row).unwrap();
    let mut settled = Box::pin(notification.settled(drop));
    assert_eq!(quick.hear(200).await, 1);
    let hanging = slow.next().await;
    assert!(settled.as_mut().now_or_never().is_none());
    hanging.answer(200, "", Value::Null).await;
    timeout(DEADLINE, settled).await.unwrap();
}

#[tokio::test]
async fn a_source_without_a_manifest_is_heard_by_those_who_name_it_in_full() {
    let member = Member::start(brisk());
    let notifier = member.notifier.as_ref().unwrap();
    assert!(notifier.recipients_of("dev").await.is_empty());
    member.holds("chat", &[]);
    member.holds("any", &[("sources", "*")]);
    assert_eq!(notifier.recipients_of("dev").await, [to("chat")]);
}

#[tokio::test]
async fn a_notification_reports_what_is_dropped_and_why() {
    let member = Member::start(brisk());
    member.holds("chat", &[("sources", "shop")]);
    let notifier = member.notifier.as_ref().unwrap();
    let notification = notifier.notify(&[to("chat")], &happening(1, Outcome::Applied));
    let reported = std::cell::RefCell::new(String::new());
    let settled = notification
        .unwrap()
        .settled(|it| reported.borrow_mut().push_str(&it));
    timeout(DEADLINE, settled).await.unwrap();
    let reported = reported.into_inner();
    assert!(
        reported.contains("Source/shop to chat is dropped"),
        "{reported}"
    );
    assert!(reported.contains("does not name this source"), "{reported}");
}

#[tokio::test]
async fn each_service_gets_the_body_that_it_needs() {
    let (member, server) = (Member::start(brisk()), Server::start().await);
    let sent = async |path: &str, more: &[(&str, &str)], event: &Happening| {
        let name = path.replace('/', "a");
        member.holds(&name, &[("endpoint", &format!("{}{path}", server.url))]);
        member.holds(&name, more);
        member.send_notification(&[to(&name)], event);
        let request = server.next().await;
        (
            request.line.clone(),
            request.answer(202, "", Value::Null).await,
        )
    };
    let (firing, resolved) = (
        transition(1, Outcome::Firing),
        transition(2, Outcome::Resolved),
    );
    let mut applied = happening(3, Outcome::Applied);
    applied.message = "[a](b) @everyone".to_owned();

    let (_, discord) = sent("/chat", &[("format", "discord")], &applied).await;
    assert!(
        discord["content"]
            .as_str()
            .unwrap()
            .ends_with(r"\[a\](b) @everyone")
    );
    assert_eq!(discord["allowed_mentions"]["parse"], serde_json::json!([]));
    let (_, teams) = sent("/triggers/manual/paths/invoke", &[], &applied).await;
    assert_eq!(
        teams["attachments"][0]["content"]["body"][0]["inlines"][0]["text"],
        teams["text"]
    );

    let key = [("routing-key", "SECRET")];
    let (_, trigger) = sent("/v2/enqueue", &key, &firing).await;
    let (_, resolve) = sent("/v2/enqueue", &key, &resolved).await;
    assert_eq!(
        [&trigger["event_action"], &resolve["event_action"]],
        ["trigger", "resolve"]
    );
    assert_eq!(trigger["dedup_key"], resolve["dedup_key"]);
    assert_eq!(
        [&trigger["routing_key"], &trigger["payload"]["severity"]],
        ["SECRET", "critical"]
    );
    assert_eq!(
        sent("/v2/enqueue", &key, &applied).await.0,
        "POST /v2/change/enqueue"
    );

    let (_, begun) = sent("/api/v2/alerts", &[], &firing).await;
    let (_, ended) = sent("/api/v2/alerts", &[], &resolved).await;
    assert_eq!(begun[0]["labels"], ended[0]["labels"]);
    assert!(begun[0]["endsAt"].as_str().unwrap().starts_with("2027-"));
    assert_eq!(ended[0]["endsAt"], ended[0]["startsAt"]);
}

#[tokio::test]
async fn a_rejection_has_the_reason_of_the_receiver_but_not_its_address() {
    let mut member = Member::start(brisk());
    let server = hook(&member, "chat").await;
    member.applied("chat", 1);
    let reason = serde_json::json!({"message": "/SECRET is archived"});
    server.serve("POST /SECRET", 400, reason).await;
    assert!(
        member
            .dropped()
            .await
            .contains("it returned 400: /… is archived")
    );
}
