//! `session-id-producer`: where a request names its session, for the plugins that keep it in one place.

use convoy_notation::document::{Fault, Mapping};
use convoy_picking::{
    registry::{Plugin, PluginRole},
    settings::SessionPlace,
};

pub(crate) fn build(parameters: &mut Mapping<'_>) -> Result<Plugin, Fault> {
    let header = parameters.text("headerName")?.map(str::trim).filter(|name| !name.is_empty());
    let cookie = parameters.text("cookieName")?.map(str::trim).filter(|name| !name.is_empty());
    let place = match (header, cookie) {
        (Some(header), None) => SessionPlace::Header(header.to_lowercase()),
        (None, Some(cookie)) => SessionPlace::Cookie(cookie.to_owned()),
        (None, None) | (Some(_), Some(_)) => {
            let expected = "the name of a header, or else set cookieName";
            return Err(parameters.refuse("headerName", expected));
        }
    };
    Ok(PluginRole::SessionProducer(place).into())
}
