//! Chromium enters rules that look right and would do nothing. The steps are in `clients/browser/access.js`.

use coreline_testkit::needs;
use coreline_testkit::toolchain::{Recipe, prepare};

use crate::browser::{CHROMIUM, PLAYWRIGHT, drive};
use crate::visitor::{Node, SECURED};

static ACCESS: Recipe = Recipe { run: &["node", "./access.js"], ..PLAYWRIGHT };

#[test]
fn a_rule_that_would_do_nothing_is_refused_and_one_that_shuts_out_says_so() {
    needs!(CHROMIUM);
    let Some(program) = prepare(&ACCESS) else { return };
    let node = Node::start(SECURED);
    node.add_user("admin", "--admin");
    node.add_user("bobby", "--consume *");
    node.run("produce orders --create -v one", "");
    drive(&program, &node);
    node.run_as("bobby", "consume orders -e").fails(1, "AUTHORIZATION_FAILED");
    assert_eq!(["acl list bobby", "user list", "quota list"].map(|line| node.run(line, "").lines().skip(1).count()), [3, 2, 1]);
}
