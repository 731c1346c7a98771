//! The sessions that plugins keep together, and where requests name them.

use super::declared::{DeclaredPlugins, kind};
use crate::{
    role_of,
    scheduling::Profile,
    settings::{SessionBinding, SessionNaming, SessionPlace, SessionSettings, SessionSource},
};

/// Where clients name their sessions unless a plugin says otherwise.
const DEFAULT_HEADER: &str = "x-session-id";

/// One binding for all plugins with equal settings.
pub(super) fn check(
    declared: &DeclaredPlugins<'_>,
    profiles: &[Profile],
    notices: &mut Vec<String>,
) -> Vec<SessionBinding> {
    let mut bindings: Vec<SessionBinding> = Vec::new();
    for (settings, plugin) in declared.all(kind!(Session)) {
        if bindings.iter().any(|binding| binding.settings == *settings) {
            continue;
        }
        let parameters = plugin.at.key("parameters");
        if let Some(profile) = &settings.profile
            && profiles.iter().all(|known| known.name != *profile)
        {
            notices.push(format!(
                "{parameters}.profileName: there is no profile {profile}, so no session is bound"
            ));
        }
        let places = places(settings, declared);
        if places.is_empty() && matches!(settings.naming, SessionNaming::Id(_)) {
            notices.push(format!(
                "{parameters}.sessionIdConfig: no plugin provides the attribute, so requests name no session"
            ));
        }
        bindings.push(SessionBinding { settings: settings.clone(), places });
    }
    bindings
}

fn places(settings: &SessionSettings, declared: &DeclaredPlugins<'_>) -> Vec<SessionPlace> {
    let header = |name: &String| SessionPlace::Header(name.clone());
    let SessionNaming::Id(sources) = &settings.naming else { return Vec::new() };
    if sources.is_empty() {
        let default = SessionPlace::Header(DEFAULT_HEADER.to_owned());
        return [default].into_iter().chain(produced(None, declared)).collect();
    }
    let mut places = Vec::new();
    for source in sources {
        match source {
            SessionSource::Header(name) => places.push(header(name)),
            SessionSource::PreviousResponse => places.push(SessionPlace::PreviousResponse),
            SessionSource::Producer(name) => places.extend(produced(name.as_deref(), declared)),
            SessionSource::Agent { headers } => {
                let found = declared.first(kind!(FairnessHeaders));
                places.extend(found.unwrap_or(headers).iter().map(header));
            }
        }
    }
    places
}

/// What the producer of this name reads, or without a name all of them.
fn produced<'d>(
    by: Option<&'d str>,
    declared: &'d DeclaredPlugins<'_>,
) -> impl Iterator<Item = SessionPlace> + 'd {
    let producers = declared.iter().filter(move |plugin| by.is_none_or(|name| name == plugin.name));
    producers.filter_map(|plugin| role_of!(plugin.plugin, SessionProducer).cloned())
}
