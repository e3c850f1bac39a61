//! Tests of the edits of applications.

use super::*;

const KEY: ApiKeyDigest = ApiKeyDigest([0xab; 32]);

fn document() -> Value {
    json!({ "plan": "pro", "consumers": {
        "app": { "team": "red", "scopes": ["orders"], "requested": ["billing"], "keys": ["ab".repeat(32)] },
        "backoffice": { "scopes": ["orders"], "requested": ["billing"], "keys": ["ab".repeat(32)] },
    } })
}

fn apply(document: &Value, edit: &Edit) -> Value {
    edit.apply("acme", document.as_object()).unwrap().unwrap().into()
}

/// Returns the document after an operation by a member of `team`, or by an admin.
fn change(
    document: &Value,
    team: Option<&str>,
    name: &str,
    operation: Operation,
) -> Result<Value, ApplicationError> {
    let teams = team.map(|team| BTreeSet::from([team.to_owned()]));
    let edit = ApplicationEdit { application: name.to_owned(), teams, operation };
    let edit = edit.for_document(document.as_object().unwrap())?;
    Ok(edit.map_or_else(|| document.clone(), |edit| apply(document, &edit)))
}

fn changed(operation: Operation) -> Result<Value, ApplicationError> {
    Ok(change(&document(), Some("red"), "app", operation)?["consumers"]["app"].clone())
}

fn request(open: &[&str], granted: &[&str]) -> Operation {
    let [open, granted] = [open, granted].map(|scopes| scopes.iter().copied().map(str::to_owned).collect());
    Operation::Request { open, granted }
}

fn expire(expires: &str) -> Operation {
    Operation::ExpireKey { id: key_id(&KEY), expires: expires.to_owned() }
}

fn operations() -> [Operation; 9] {
    [
        Operation::Check,
        Operation::Delete,
        request(&["a"], &["b"]),
        Operation::Approve("billing".to_owned()),
        Operation::Dismiss("billing".to_owned()),
        Operation::Withdraw("orders".to_owned()),
        Operation::AddKey { digest: ApiKeyDigest([1; 32]), expires: None, keys_max: 2 },
        expire("2030-01-01"),
        Operation::RevokeKey { id: key_id(&KEY) },
    ]
}

#[test]
fn no_operation_reaches_another_team_or_a_consumer_that_is_no_application() {
    for operation in operations() {
        for (team, name) in [(Some("blue"), "app"), (None, "backoffice"), (None, "missing")] {
            let result = change(&document(), team, name, operation.clone());
            assert_eq!(result, Err(ApplicationError::NotFound), "{operation:?}");
        }
    }
}

#[test]
fn operations_change_only_their_application_and_keep_its_team() {
    let take_application =
        |document: &mut Value| document["consumers"].as_object_mut().unwrap().remove("app");
    let mut rest = document();
    take_application(&mut rest);
    for operation in operations() {
        let is_removal = matches!(operation, Operation::Delete);
        let mut after = change(&document(), Some("red"), "app", operation).unwrap();
        let team = take_application(&mut after).map(|application| application["team"].clone());
        assert_eq!(team, (!is_removal).then(|| json!("red")));
        assert_eq!(after, rest);
    }
}

#[test]
fn approval_moves_a_scope_and_a_request_interrupts_nothing() {
    let lists = |operation| changed(operation).map(|found| json!([found["scopes"], found["requested"]]));
    assert_eq!(lists(request(&["a"], &[])), Ok(json!([["orders"], ["a", "billing"]])));
    assert_eq!(lists(request(&[], &["billing"])), Ok(json!([["billing", "orders"], null])));
    assert_eq!(lists(Operation::Approve("billing".to_owned())), Ok(json!([["billing", "orders"], null])));
    assert_eq!(lists(Operation::Dismiss("billing".to_owned())), Ok(json!([["orders"], null])));
    assert_eq!(lists(Operation::Withdraw("orders".to_owned())), Ok(json!([null, ["billing"]])));
}

#[test]
fn decision_needs_the_state_that_it_is_about() {
    let [orders, billing] = ["orders", "billing"].map(str::to_owned);
    for (operation, error) in [
        (Operation::Approve(orders.clone()), ApplicationError::NotRequested(orders.clone())),
        (Operation::Withdraw(billing.clone()), ApplicationError::NotGranted(billing.clone())),
        (request(&["orders"], &[]), ApplicationError::AlreadyGranted(orders)),
        (request(&["billing"], &[]), ApplicationError::AlreadyRequested(billing)),
    ] {
        assert_eq!(changed(operation), Err(error));
    }
}

#[test]
fn limit_of_a_team_includes_its_earlier_hashes_and_no_other_team() {
    let create = |name: &str, team: &str, earlier: &str| {
        let earlier_hashes = BTreeSet::from([earlier.to_owned()]);
        change(
            &document(),
            None,
            name,
            Operation::Create {
                team: team.to_owned(),
                earlier_hashes,
                applications_max: 1,
                lineages: Vec::new(),
            },
        )
    };
    assert_eq!(create("new", "red", "pink"), Err(ApplicationError::TeamFull));
    assert_eq!(create("new", "blue", "red"), Err(ApplicationError::TeamFull));
    assert_eq!(create("backoffice", "blue", "navy"), Err(ApplicationError::NameTaken));
    assert_eq!(
        create("new", "blue", "navy").unwrap()["consumers"]["new"],
        json!({ "team": "blue", "keys": [] })
    );
}

#[test]
fn keys_are_limited_and_never_extended() {
    let add = Operation::AddKey { digest: ApiKeyDigest([1; 32]), expires: None, keys_max: 1 };
    assert_eq!(changed(add), Err(ApplicationError::TooManyKeys));
    let expiring = change(&document(), None, "app", expire("2030-01-01")).unwrap();
    assert_eq!(
        expiring["consumers"]["app"]["keys"],
        json!([{ "digest": "ab".repeat(32), "expires": "2030-01-01" }])
    );
    assert_eq!(change(&expiring, None, "app", expire("2030-01-02")), Err(ApplicationError::ExpiresEarlier));
    assert!(change(&expiring, None, "app", expire("2029-12-31")).is_ok());
}

#[test]
fn put_keeps_applications_with_their_teams_and_scopes() {
    let put = |target, body: Value| {
        apply(&document(), &Edit { target, action: Action::Put(body.as_object().unwrap().clone()) })
    };
    assert_eq!(put(Target::Consumer("app".to_owned()), json!({})), document());
    let application = document()["consumers"]["app"].clone();
    assert_eq!(
        put(Target::Tenant, json!({ "consumers": {} })),
        json!({ "consumers": { "app": application } })
    );
    let listed = put(Target::Tenant, json!({ "consumers": { "app": { "keys": [], "scopes": [] } } }));
    assert_eq!(
        listed["consumers"]["app"],
        json!({ "team": "red", "scopes": [], "requested": ["billing"], "keys": [] })
    );
}

#[test]
fn vacant_lineage_is_continued_by_exactly_one_application() {
    let lineage = "app-0123456789ab";
    let create = |document: &Value, name: &str| {
        let operation = Operation::Create {
            team: "red".to_owned(),
            earlier_hashes: BTreeSet::new(),
            applications_max: 9,
            lineages: vec![lineage.to_owned()],
        };
        change(document, Some("red"), name, operation)
    };
    let unrelated = "app-ffffffffffff";
    assert_eq!(create(&document(), unrelated), Err(ApplicationError::OtherLineage(Some(lineage.to_owned()))));
    let continued = create(&document(), &format!("{lineage}00000001")).unwrap();
    assert_eq!(create(&continued, &format!("{lineage}00000002")), Err(ApplicationError::OtherLineage(None)));
    assert!(create(&continued, unrelated).is_ok());
}
