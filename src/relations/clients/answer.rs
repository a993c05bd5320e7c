//! The answer to a related application.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::{relations::endpoints::Endpoints, unit::context::Context};
use juju::ToolError;
use planner::peer_data::{ClientUser, Databag, changed_keys};

use super::{
    request::{Asked, Client, Request},
    secrets::bare,
};

/// Writes the answer to a client, if it has changed.
pub(crate) async fn write_answer(
    ctx: &Context,
    client: &mut Client,
    endpoints: &Endpoints,
) -> Result<(), ToolError> {
    let users = &ctx.juju.app_wanted.client_users;
    let bag = client.answer(endpoints, users, &ctx.env.model_uuid);
    let changes = changed_keys(&client.answered, &bag);
    ctx.tools
        .relation_set_app(&client.relation, &changes)
        .await?;
    client.answered.extend(changes);
    Ok(())
}

impl Client {
    /// Returns the name of the user for a request.
    pub(super) fn user(&self, request: &Request) -> String {
        let number = self.relation.rsplit(':').next().unwrap_or_default();
        match &request.id {
            Some(id) => format!("relation-{number}-{id}"),
            None => format!("relation-{number}"),
        }
    }

    /// Returns whether all requests have a user with the right keys.
    pub(super) fn has_users(&self, users: &BTreeMap<String, ClientUser>) -> bool {
        let mut requests = self.asked.requests().iter();
        requests.all(|request| {
            let user = users.get(&self.user(request));
            user.is_some_and(|user| request.is_met_by(user))
        })
    }

    /// Returns whether the last answer has a login for a request that has no user any more.
    pub(super) fn is_outdated(&self, users: &BTreeMap<String, ClientUser>) -> bool {
        let answered = |key: &str| self.answered.get(key).map_or("", String::as_str);
        let mut requests = self.asked.requests().iter();
        requests.any(|request| {
            let login = match &request.id {
                Some(id) => answered("requests").contains(id.as_str()),
                None => !answered("secret-user").is_empty(),
            };
            login && !users.contains_key(&self.user(request))
        })
    }

    /// Returns the answer: the databag of this application, where an empty value deletes its key.
    ///
    /// Requests without a user are left out: a client fails if it gets an answer without a login.
    pub(super) fn answer(
        &self,
        endpoints: &Endpoints,
        users: &BTreeMap<String, ClientUser>,
        model: &str,
    ) -> Databag {
        // Everything from before that is not written again disappears.
        let keys = self.answered.keys();
        let mut bag: Databag = keys.map(|key| (key.clone(), String::new())).collect();
        let requests = self.asked.requests().iter();
        let answered: Vec<(&Request, &ClientUser)> = requests
            .filter_map(|request| Some((request, users.get(&self.user(request))?)))
            .collect();
        if answered.is_empty() {
            return bag;
        }
        let uri = |id: &str| format!("secret://{model}/{}", bare(id));
        let mut put = |key: &str, value: String| bag.insert(key.to_owned(), value);
        if let (Asked::Flat(alias, _), [(request, user)]) = (&self.asked, answered.as_slice()) {
            for (key, value) in endpoints.fields() {
                put(key, value.to_owned());
            }
            // Clients know either spelling.
            put("sentinel_endpoints", endpoints.sentinels.clone());
            put(alias, request.resource.clone());
            put("resource", request.resource.clone());
            put("secret-user", uri(&user.secret));
            put("secret-tls", uri(&user.tls_secret));
            put("data", json!({ "resource": request.resource }).to_string());
            return bag;
        }
        let mut responses = Vec::new();
        // The client's library reacts only to requests that are named here.
        let mut data = Map::new();
        for (request, user) in answered {
            let mut response = Map::new();
            let mut add = |key: &str, value: &str| response.insert(key.to_owned(), json!(value));
            let id = request.id.as_deref().unwrap_or_default();
            data.insert(id.to_owned(), json!({}));
            add("resource", &request.resource);
            add("request-id", id);
            if let Some(salt) = &request.salt {
                add("salt", salt);
            }
            for (key, value) in endpoints.fields() {
                if !value.is_empty() {
                    add(key, value);
                }
            }
            add("secret-user", &uri(&user.secret));
            add("secret-tls", &uri(&user.tls_secret));
            if let Some(encrypted) = &user.encrypted {
                add("password", &encrypted.password);
                // A client that sees the key before its answer asks again under another id.
                put("encryption-secret", uri(&encrypted.key_secret));
            }
            responses.push(Value::Object(response));
        }
        put("version", "v1".to_owned());
        put("requests", Value::Array(responses).to_string());
        put("data", Value::Object(data).to_string());
        bag
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::{relations::endpoints::at, unit::limits::SHOWN_MAX};
    use planner::peer_data::EncryptedPassword;

    fn bag(pairs: &[(&str, &str)]) -> Databag {
        let pairs = pairs.iter();
        pairs
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn both_versions_of_a_request_are_read() {
        assert_eq!(Asked::read(&Databag::new()), Ok(None));
        assert_eq!(Asked::read(&bag(&[("version", "v1")])), Ok(None));
        assert_eq!(
            Asked::read(&bag(&[("requested-secrets", "[]")])),
            Ok(None),
            "the lists may be there before the request"
        );
        let requests = r#"[{"resource": "app:*", "request-id": "ab12", "salt": "s", "entity-type": null}, {"database": "*", "request-id": null, "salt": "s"}]"#;
        let asked = Asked::read(&bag(&[("version", "v1"), ("requests", requests)]));
        let asked = asked.unwrap().unwrap();
        let [first, second] = asked.requests() else {
            panic!("{asked:?}");
        };
        assert_eq!(first.id.as_deref(), Some("ab12"));
        assert_eq!(second.id.as_ref().unwrap().len(), 16);
        let flat = bag(&[("database", "app:*"), ("requested-secrets", "[]")]);
        let flat = Asked::read(&flat).unwrap().unwrap();
        assert!(matches!(&flat, Asked::Flat("database", request) if request.resource == "app:*"));
        for wrong in [
            bag(&[("database", "app:*")]),
            bag(&[("version", "v1"), ("requests", "{")]),
            bag(&[
                ("version", "v1"),
                ("requests", r#"[{"resource": "a", "request-id": "x on"}]"#),
            ]),
            bag(&[
                ("version", "v1"),
                ("requests", r#"[{"resource": "a"}, {"resource": "a"}]"#),
            ]),
            bag(&[
                ("version", "v1"),
                ("requests", &format!("{:?}", "A".repeat(9_999))),
            ]),
        ] {
            let why = Asked::read(&wrong).unwrap_err();
            assert!(why.len() < 2 * SHOWN_MAX, "{why}");
        }
    }

    #[test]
    fn an_answer_names_the_requests_with_a_user_and_replaces_what_was_there() {
        let endpoints = Endpoints {
            gateways: String::new(),
            primary: at("10.0.0.1", 6379),
            replicas: String::new(),
            lacks_replica: false,
            sentinels: at("fd00::1", 26379),
            version: "9.0.4".to_owned(),
        };
        assert_eq!(endpoints.sentinels, "[fd00::1]:26379");
        let requests = r#"[{"resource": "b", "request-id": "2", "salt": "s"}, {"resource": "a", "request-id": "1"}, {"resource": "c", "request-id": "3"}]"#;
        let client = Client {
            relation: "valkey-client:7".to_owned(),
            application: "web".to_owned(),
            asked: Asked::read(&bag(&[("version", "v1"), ("requests", requests)]))
                .unwrap()
                .unwrap(),
            answered: bag(&[("secret-user", "secret:old"), ("version", "v1")]),
        };
        let user = ClientUser {
            channels: String::new(),
            application: "web".to_owned(),
            relation: client.relation.clone(),
            resource: "a".to_owned(),
            passwords: Vec::new(),
            secret: "secret:u".to_owned(),
            tls_secret: "secret:t".to_owned(),
            encrypted: Some(EncryptedPassword {
                key_secret: "secret:k".to_owned(),
                password: "token".to_owned(),
            }),
        };
        let users = ["relation-7-2", "relation-7-1"].map(|name| (name.to_owned(), user.clone()));
        let bag = client.answer(&endpoints, &BTreeMap::from(users), "m");
        assert_eq!(bag["encryption-secret"], "secret://m/k");
        let responses: Vec<Value> = serde_json::from_str(&bag["requests"]).unwrap();
        assert_eq!(responses.len(), 2);
        assert_eq!(responses[0]["request-id"], "2");
        assert_eq!(responses[0]["endpoints"], "10.0.0.1:6379");
        assert_eq!(responses[0]["secret-user"], "secret://m/u");
        assert_eq!(responses[0]["password"], "token");
        assert!(responses[0].get("read-only-endpoints").is_none());
        assert!(responses[1].get("salt").is_none());
        let data: Value = serde_json::from_str(&bag["data"]).unwrap();
        assert_eq!(data, json!({ "1": {}, "2": {} }));
        assert_eq!(
            bag["secret-user"], "",
            "the answer to an older request is withdrawn"
        );
    }
}
