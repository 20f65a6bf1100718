//! `LOCK_PREFIX`, and whole keys as `list` and errors print them.

use crate::common::{Tool, eventually, printed};
use crate::operator::Operator;

const ADVICE: &str = r#"use --prefix "shop:" --key "order:7""#;

#[test]
fn the_variable_gives_the_prefix_of_a_name_and_of_a_whole_key() {
    let mut operator = Operator::on_redis();
    operator.prefix = Some("shop:");
    let holder = operator.hold("web1", "--prefix shop: --key order:7");
    let _other = operator.hold("web2", "--prefix blog: --key post:1");
    let token = operator.token("web1").to_string();
    for key in ["order:7", "shop:order:7"] {
        let parts = [
            "held by \"web1\"",
            &token,
            "the whole key is \"shop:order:7\"\n",
        ];
        operator.sees(&format!("status --key {key}"), 0, &parts);
        operator.sees(&format!("status --all --key {key}"), 0, &parts[1..]);
    }
    assert!(!operator.sees("list", 0, &["shop:order:7"]).contains("blog"));

    let advice = ["free", "shop:blog:post:1", r#"use --prefix """#];
    operator.sees("status --key blog:post:1", 0, &advice);
    operator.sees("status --prefix= --key blog:post:1", 0, &["web2"]);
    // The option keeps a name that begins with the prefix.
    let twice = "status --prefix shop: --key shop:order:7";
    operator.sees(twice, 0, &["free", "shop:shop:order:7", ADVICE]);

    let revoke = format!("revoke --no-wait --key shop:order:7 --if-token {token}");
    operator.sees(&revoke, 0, &["revoked \"shop:order:7\""]);
    assert_eq!(holder.code(), 79);
}

#[test]
fn run_ignores_the_variable_and_says_so() {
    let mut operator = Operator::on_redis();
    operator.prefix = Some("shop:");
    let run = |options: &str| format!("run {options} --key k -- printenv FENCELOCK_KEY");
    let text = operator.sees(&run(""), 0, &["ignore LOCK_PREFIX"]);
    assert!(text.starts_with("k\n"), "{text}");
    assert_eq!(operator.sees(&run("--prefix="), 0, &[]), "k\n");
    let lead = "lead --key k -- printenv FENCELOCK_KEY";
    assert!(operator.sees(lead, 0, &[]).starts_with("k\n"));
}

#[test]
fn a_name_without_its_prefix_gets_advice_that_scripts_do_not_see() {
    let operator = Operator::on_redis();
    let _holder = operator.hold("web1", "--prefix shop: --key order:7");
    let parts = ["free", "the whole key is \"order:7\"", "LOCK_PREFIX"];
    for command in ["status", "status --all", "revoke", "release --force"] {
        operator.sees(&format!("{command} --key order:7"), 0, &parts);
    }
    let status = operator.stage.tool(["status", "--key", "order:7"]);
    assert_eq!(printed(status), "free\n");
    let script = "status --busy-code 1 --key order:7";
    assert_eq!(operator.sees(script, 0, &[]), "free\n");
}

#[test]
fn a_read_finds_the_prefix_of_a_whole_key_and_a_change_asks_for_it() {
    let operator = Operator::on_redis();
    let _holder = operator.hold("web1", "--prefix shop: --key order:7");
    let token = operator.token("web1");
    operator.sees("status --key shop:order:7", 0, &[&token.to_string()]);
    let status = operator.status("--key shop:order:7");
    assert_eq!(status["prefix"], "shop:");
    assert_eq!(status["holders"][0]["fencing_token"], token);

    for change in ["revoke", "release --force"] {
        let change = format!("{change} --key shop:order:7");
        operator.sees(&change, 64, &[ADVICE]);
        operator.sees(&format!("{change} --if-token {token}"), 64, &[ADVICE]);
    }
    assert_eq!(operator.status("--key shop:order:7")["label"], "web1");
}

#[test]
fn an_old_counter_of_another_prefix_does_not_hide_that_of_the_holder() {
    let operator = Operator::on_redis();
    for earlier in ["--key shop:order:7", "--prefix shop:order: --key 7"] {
        operator.sees(&format!("run {earlier} -- true"), 0, &[]);
    }
    let _holder = operator.hold("web1", "--prefix shop: --key order:7");
    let token = operator.token("web1").to_string();
    operator.sees("status --key shop:order:7", 0, &[&token]);
    operator.sees("revoke --key shop:order:7", 64, &[ADVICE]);
}

#[test]
fn a_name_may_begin_with_a_variable_that_has_no_separator() {
    let mut operator = Operator::on_redis();
    operator.prefix = Some("job");
    let _holder = operator.hold("web1", "--prefix job --key s");
    operator.sees("release --force --key jobs", 0, &["it was free", "jobjobs"]);
}

#[test]
fn a_whole_key_is_enough_where_tokens_do_not_depend_on_the_prefix() {
    let operator = Operator::on_postgres();
    operator.sees("init", 0, &[]);
    let holder = operator.hold("web1", "--prefix shop: --key order:7");
    let token = operator.token("web1");
    let revoke = format!("revoke --no-wait --key shop:order:7 --if-token {token}");
    operator.sees(&revoke, 0, &["revoked \"shop:order:7\""]);
    assert_eq!(holder.code(), 79);
}

#[test]
fn candidates_and_jobs_name_the_prefix_of_a_whole_key() {
    let operator = Operator::on_redis();
    let job = "run --once-per month --prefix shop: --key order:7 -- true";
    operator.sees(job, 0, &[]);
    operator.sees("jobs --forget --key shop:order:7", 0, &[ADVICE]);

    let lead = "lead --listed --label web1 --prefix shop: --key order:7 -- sleep 1000";
    let _leader = Tool::start(operator.stage.tool(lead.split_whitespace()));
    eventually("the command names the prefix", || {
        let (_, text) = operator.types("candidates --key shop:order:7");
        text.contains(ADVICE)
    });
}
