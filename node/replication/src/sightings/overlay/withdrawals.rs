//! Takes sightings back, here and on the other replicas.

use convoy_serving::prefix::Withdrawn;

use super::state::State;
use crate::sightings::hints::Withdrawal;

impl State {
    /// Removes what a sighting of this replica added, and has the others do the same.
    pub(super) fn withdrawn(&mut self, Withdrawn(sighting): &Withdrawn) {
        let seen = sighting.details();
        let Some(added) = seen.added.get() else { return };
        // The others must have heard of it.
        self.send_hints();
        let address = seen.endpoint.key.address;
        for (chain, &blocks) in seen.chains().iter().zip(added) {
            if let Some(&last) = chain.last()
                && 0 < blocks
            {
                self.ledger.withdraw(&seen.endpoint, last, blocks);
                let incarnation = self.incarnation(address);
                self.send(Withdrawal { address, incarnation, last, blocks }.batch());
            }
        }
    }

    /// Removes what a sighting of another replica has added here.
    pub(super) fn withdraw(&mut self, withdrawal: Withdrawal) {
        let Withdrawal { address, incarnation, last, blocks } = withdrawal;
        if let Some(endpoint) = self.named(address, incarnation) {
            self.ledger.withdraw(&endpoint, last, blocks);
        }
    }
}
