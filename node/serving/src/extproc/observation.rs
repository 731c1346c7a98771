//! Which responses pass through the picker.

/// Which responses pass through the picker.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ResponseObservation {
    Full,
    Off,
    /// That share of them; metrics count it for all.
    Some(ObservedShare),
}

/// A share above 0 and below 1.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub struct ObservedShare(f64);

impl ObservedShare {
    pub fn new(share: f64) -> Option<Self> {
        (0.0 < share && share < 1.0).then_some(Self(share))
    }

    pub fn get(self) -> f64 {
        self.0
    }
}

impl ResponseObservation {
    /// Reads `full`, `off` or a number from 0 to 1.
    pub fn from_text(text: &str) -> Option<Self> {
        match text {
            "full" => return Some(Self::Full),
            "off" => return Some(Self::Off),
            _ => {}
        }
        let share: f64 = text.parse().ok()?;
        match share {
            0.0 => Some(Self::Off),
            1.0 => Some(Self::Full),
            _ => ObservedShare::new(share).map(Self::Some),
        }
    }
}
