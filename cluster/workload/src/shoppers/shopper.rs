//! A seller or a buyer who follows a script, one call at a time.

use std::time::{Duration, Instant};

use agora_clients::Error;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::buyer::Buyer;
use super::function::Function;
use super::script::{BUYER, SELLER, script};
use super::seller::Seller;
use super::shop::{Profile, Shop};

/// The result of one call.
#[derive(Clone, Debug)]
pub struct Sample {
    /// What was called.
    pub function: Function,
    /// Its latency, retries included.
    pub took: Duration,
    /// When it returned.
    pub ended: Instant,
    /// The kind of error, if it failed.
    pub error: Option<String>,
}

/// One simulated user.
#[derive(Debug)]
pub struct Shopper {
    client: Client,
    profile: Profile,
    script: std::vec::IntoIter<Function>,
    random: StdRng,
}

impl Shopper {
    /// A seller who starts at the frontend of this index.
    ///
    /// # Errors
    /// The shop has no valid seller frontend.
    pub fn seller(shop: &Shop, frontend: usize, seed: u64) -> Result<Self, Error> {
        Ok(Self::new(Client::Seller(Seller::new(shop, frontend)?), shop, seed))
    }

    /// A buyer who starts at the frontend of this index.
    ///
    /// # Errors
    /// The shop has no valid buyer frontend.
    pub fn buyer(shop: &Shop, frontend: usize, seed: u64) -> Result<Self, Error> {
        Ok(Self::new(Client::Buyer(Buyer::new(shop, frontend)?), shop, seed))
    }

    fn new(client: Client, shop: &Shop, seed: u64) -> Self {
        Shopper {
            client,
            profile: shop.profile,
            script: Vec::new().into_iter(),
            random: StdRng::seed_from_u64(seed),
        }
    }

    /// Replaces the script with one of about this many calls. It starts a new session, and keeps the account.
    pub fn plan(&mut self, calls: usize) {
        let (behaviour, has_account) = match &self.client {
            Client::Seller(seller) => (&SELLER, seller.account.username.is_some()),
            Client::Buyer(buyer) => (&BUYER, buyer.account.username.is_some()),
        };
        let mut script = script(behaviour, calls, &mut self.random);
        script.retain(|function| !has_account || *function != behaviour.create);
        self.script = script.into_iter();
    }

    /// The number of calls left in the script.
    pub fn calls_left(&self) -> usize {
        self.script.len()
    }

    /// Makes the next call, if the script has one.
    pub async fn step(&mut self) -> Option<Sample> {
        let wanted = self.script.next()?;
        let function = self.client.substitute(wanted);
        postpone(wanted, function, self.script.as_mut_slice());
        let began = Instant::now();
        let outcome = self.client.call(function, &mut self.random).await;
        let ended = Instant::now();
        let error = outcome.err().filter(|error| !self.profile.expects(error)).map(kind);
        Some(Sample { function, took: ended - began, ended, error })
    }
}

/// A seller or a buyer.
#[derive(Debug)]
enum Client {
    Seller(Seller),
    Buyer(Buyer),
}

impl Client {
    fn substitute(&self, wanted: Function) -> Function {
        match self {
            Client::Seller(seller) => seller.substitute(wanted),
            Client::Buyer(buyer) => buyer.substitute(wanted),
        }
    }

    async fn call(&mut self, function: Function, random: &mut StdRng) -> Result<(), Error> {
        match self {
            Client::Seller(seller) => seller.call(function, random).await,
            Client::Buyer(buyer) => buyer.call(function, random).await,
        }
    }
}

/// Swaps a premature call with the next occurrence of its substitute, which preserves the mix.
fn postpone(wanted: Function, substitute: Function, rest: &mut [Function]) {
    if let Some(later) = rest.iter_mut().find(|later| **later == substitute) {
        *later = wanted;
    }
}

/// Groups errors by dropping the attempt count and the server.
fn kind(error: Error) -> String {
    match error {
        Error::Refused { code, .. } => code,
        Error::Unavailable(_) => "not done in time".to_owned(),
        Error::OutcomeUnknown(_) => "not answered in time".to_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_premature_call_is_postponed() {
        use Function::{AddToCart, DisplayCart, RemoveCart, SearchItems};
        let mut rest = [DisplayCart, AddToCart, AddToCart];
        postpone(RemoveCart, AddToCart, &mut rest);
        assert_eq!(rest, [DisplayCart, RemoveCart, AddToCart]);
        postpone(DisplayCart, DisplayCart, &mut rest);
        postpone(RemoveCart, SearchItems, &mut rest);
        assert_eq!(rest, [DisplayCart, RemoveCart, AddToCart], "what is done as wanted moves nothing");
    }
}
