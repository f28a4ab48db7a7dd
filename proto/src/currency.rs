//! The currency that a shop sells in. It only labels amounts, which are hundredths in any currency.

use std::fmt;

/// The HTTP header by which a frontend names its shop's currency. Without it, the currency is USD.
pub const CURRENCY_HEADER: &str = "agora-currency";

/// The codes of ISO 4217. Withdrawn ones stay, because cluster files and price lists may name them.
const CODES: &str = "\
    AED AFN ALL AMD ANG AOA ARS AUD AWG AZN BAM BBD BDT BGN BHD BIF BMD BND BOB BOV BRL BSD BTN BWP BYN \
    BZD CAD CDF CHE CHF CHW CLF CLP CNY COP COU CRC CUC CUP CVE CZK DJF DKK DOP DZD EGP ERN ETB EUR FJD \
    FKP GBP GEL GHS GIP GMD GNF GTQ GYD HKD HNL HRK HTG HUF IDR ILS INR IQD IRR ISK JMD JOD JPY KES KGS \
    KHR KMF KPW KRW KWD KYD KZT LAK LBP LKR LRD LSL LYD MAD MDL MGA MKD MMK MNT MOP MRU MUR MVR MWK MXN \
    MXV MYR MZN NAD NGN NIO NOK NPR NZD OMR PAB PEN PGK PHP PKR PLN PYG QAR RON RSD RUB RWF SAR SBD SCR \
    SDG SEK SGD SHP SLE SLL SOS SRD SSP STN SVC SYP SZL THB TJS TMT TND TOP TRY TTD TWD TZS UAH UGX USD \
    USN UYI UYU UYW UZS VED VES VND VUV WST XAD XAF XAG XAU XBA XBB XBC XBD XCD XCG XDR XOF XPD XPF XPT \
    XSU XTS XUA XXX YER ZAR ZMW ZWG ZWL";

const WITHOUT_DECIMALS: &str = "BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX UYI VND VUV XAF XOF XPF";
/// ISO 4217 lists IQD too, but its thousandths are out of use, so `25.000` may well be 25,000 dinars.
const WITH_THREE_DECIMALS: &str = "BHD JOD KWD LYD OMR TND";

/// An ISO 4217 currency. The default is USD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Currency(&'static str);

impl Currency {
    /// The currency with this code, in upper or lower case.
    pub fn from_code(code: &str) -> Option<Self> {
        CODES.split(' ').find(|known| known.eq_ignore_ascii_case(code)).map(Currency)
    }

    /// Three capital letters.
    pub fn code(self) -> &'static str {
        self.0
    }

    /// How many decimals people write: 0, 2 or 3.
    pub fn decimals(self) -> u8 {
        match self.0 {
            code if WITHOUT_DECIMALS.contains(code) => 0,
            code if WITH_THREE_DECIMALS.contains(code) => 3,
            _ => 2,
        }
    }
}

impl Default for Currency {
    fn default() -> Self {
        Currency("USD")
    }
}

impl fmt::Display for Currency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_code_is_three_capitals_and_is_read_in_either_case() {
        for code in CODES.split(' ') {
            assert!(code.len() == 3 && code.bytes().all(|byte| byte.is_ascii_uppercase()), "{code:?}");
            assert_eq!(Currency::from_code(&code.to_lowercase()).map(Currency::code), Some(code));
        }
        assert_eq!(["", "$", "EU", "EUO", "EURO", "EUR FJD"].map(Currency::from_code), [None; 6]);
    }

    proptest! {
        #[test]
        fn a_text_is_read_only_as_its_own_code(text in "[A-Za-z ſ]{0,4}") {
            prop_assert!(Currency::from_code(&text).is_none_or(|it| it.code() == text.to_ascii_uppercase()));
        }
    }
}
