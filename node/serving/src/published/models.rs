//! Lists of models, as `GET /v1/models` answers them.

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A model of a server's list. What else servers say of it is left out.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct ListedModel {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    created: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    owned_by: Option<String>,
}

#[derive(Deserialize, Serialize)]
struct ModelPage<M> {
    object: String,
    data: Vec<M>,
}

/// A pool has fewer models and adapters.
const MODELS_MAX: usize = 4096;

impl ListedModel {
    /// Reads a server's answer.
    pub fn read_all(page: &[u8]) -> Result<Vec<Self>, serde_json::Error> {
        let mut page: ModelPage<Self> = serde_json::from_slice(page)?;
        page.data.truncate(MODELS_MAX);
        Ok(page.data)
    }
}

/// The answer for clients: all models in the order of their names. Of a model that several servers have, the first
/// list counts.
fn answer<'m>(lists: impl IntoIterator<Item = &'m [ListedModel]>) -> Option<Bytes> {
    let mut models: BTreeMap<&str, &ListedModel> = BTreeMap::new();
    for model in lists.into_iter().flatten() {
        if models.len() < MODELS_MAX {
            models.entry(&model.id).or_insert(model);
        }
    }
    let page = ModelPage { object: "list".to_owned(), data: models.into_values().collect() };
    serde_json::to_vec(&page).ok().map(Bytes::from)
}

/// The answer to clients that ask for the pool's models. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct PublishedModels(Arc<ArcSwapOption<Bytes>>);

impl PublishedModels {
    /// Its body; `None` before any server has said which models it has.
    pub fn load(&self) -> Option<Bytes> {
        self.0.load().as_deref().cloned()
    }

    /// Replaces the answer by that of `other`.
    pub fn copy(&self, other: &Self) {
        self.0.store(other.0.load_full());
    }

    /// Replaces the answer by one of these lists; for its one writer.
    pub fn store<'m>(&self, lists: impl ExactSizeIterator<Item = &'m [ListedModel]>) {
        let answer = if lists.len() == 0 { None } else { answer(lists) };
        self.0.store(answer.map(Arc::new));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pool_has_the_models_of_all_servers() {
        let one = br#"{"object": "list", "data": [
            {"id": "b", "object": "model", "created": 7, "owned_by": "vllm", "root": "b", "max_model_len": 5},
            {"id": "a"}]}"#;
        let other = br#"{"object": "list", "data": [{"id": "c", "parent": "b"}, {"id": "b", "created": 9}]}"#;
        let lists = [&one[..], &other[..]].map(|page| ListedModel::read_all(page).unwrap());
        let published = PublishedModels::default();
        published.store(lists.iter().map(Vec::as_slice));
        let expected = r#"{"object":"list","data":[{"id":"a"},{"id":"b","object":"model","created":7,"owned_by":"vllm"},{"id":"c"}]}"#;
        assert_eq!(published.load().unwrap(), expected);
        published.store([].into_iter());
        assert_eq!(published.load(), None);
    }

    #[test]
    fn a_page_that_is_no_list_has_no_models() {
        for page in ["", "not found", "{}", r#"{"object": "list", "data": [{"name": "a"}]}"#] {
            assert!(ListedModel::read_all(page.as_bytes()).is_err(), "{page}");
        }
    }
}
