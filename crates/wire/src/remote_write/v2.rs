//! The remote write 2.0 decoder (`io.prometheus.write.v2.Request`).
//!
//! Each string appears once in the request's symbol table and is hashed once. A series fingerprint
//! combines the hashes of its symbols. Samples and histograms have their own start timestamps.

use std::rc::Rc;

use varve_model::MetricType;

use super::fields::Fields;
use super::fingerprint::{HashInput, HashKey};
use super::series::{SeriesError, SymbolTable, exemplar_labels};
use super::{Budget, DecodeError, RawExemplar, RawMetadata, RawSeries};
use super::{TenantFingerprints, histogram};

/// The memory for one label reference: the symbol's hash, the resolved bytes and the validated
/// string.
const BYTES_PER_REFERENCE: usize = size_of::<[u8; 16]>() + size_of::<&[u8]>() + size_of::<&str>();

/// A reader for the series of a remote write 2.0 request.
pub struct Reader<'a> {
    fields: Fields<'a>,
    symbols: Symbols<'a>,
    key: HashKey,
    /// The symbol hashes of the current series.
    label_hashes: Vec<[u8; 16]>,
}

/// The symbol table of a request, with the hash of each symbol.
struct Symbols<'a> {
    strings: SymbolTable<'a>,
    hashes: Vec<[u8; 16]>,
}

impl<'a> Reader<'a> {
    /// Creates a reader for a decompressed body and hashes all its symbols.
    ///
    /// # Errors
    /// Fails if the top-level message is malformed or the symbols exceed the budget.
    pub fn new(
        body: &'a [u8],
        fingerprints: TenantFingerprints,
        budget: &mut Budget,
    ) -> Result<Self, DecodeError> {
        let (mut strings, mut hashes) = (Vec::new(), Vec::new());
        let symbol_key = fingerprints.key(HashInput::Symbol);
        // Symbols need a separate pass, because they may come after the series.
        let mut fields = Fields::new(body, 0, "write request");
        while let Some(field) = fields.next()? {
            if field.number == 4 {
                let (bytes, _) = field.bytes()?;
                budget.reserve(size_of::<&[u8]>() + size_of::<[u8; 16]>())?;
                strings.push(bytes);
                hashes.push(symbol_key.hasher().hash(bytes).as_bytes());
            }
        }
        let fields = Fields::new(body, 0, "write request");
        let symbols = Symbols { strings: Rc::new(strings), hashes };
        let key = fingerprints.key(HashInput::SymbolHashes);
        Ok(Self { fields, symbols, key, label_hashes: Vec::new() })
    }

    /// Reads the next series into `out`. Returns `false` at the end of the request.
    ///
    /// # Errors
    /// Fails if the request is malformed or exceeds the budget. The reader is unusable afterward.
    pub fn next(
        &mut self,
        out: &mut RawSeries<'a>,
        budget: &mut Budget,
    ) -> Result<bool, DecodeError> {
        while let Some(field) = self.fields.next()? {
            if field.number == 5 {
                let (bytes, base) = field.bytes()?;
                self.series(bytes, base, out, budget)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn series(
        &mut self,
        bytes: &'a [u8],
        base: usize,
        out: &mut RawSeries<'a>,
        budget: &mut Budget,
    ) -> Result<(), DecodeError> {
        out.reset(bytes, Some(Rc::clone(&self.symbols.strings)));
        self.label_hashes.clear();
        let mut missing = None;
        let mut fields = Fields::new(bytes, base, "time series");
        while let Some(field) = fields.next()? {
            match field.number {
                1 => field.varints(|v| {
                    let (reference, hashes) = (v as u32, &mut self.label_hashes);
                    // The buffer is reused, so only its growth is charged.
                    if hashes.len() == hashes.capacity() {
                        budget.charge(hashes.len() * BYTES_PER_REFERENCE)?;
                    }
                    let hash = self.symbols.hashes.get(reference as usize);
                    hashes.push(*hash.unwrap_or_else(|| {
                        missing.get_or_insert(reference);
                        &[0; 16]
                    }));
                    Ok(())
                })?,
                2 => {
                    let (bytes, base) = field.bytes()?;
                    budget.reserve(size_of::<(i64, f64, i64)>())?;
                    let (time, value, start) = sample(bytes, base)?;
                    out.floats.push(time, value, start);
                }
                3 => {
                    let (bytes, base) = field.bytes()?;
                    out.histograms.push(histogram::read(bytes, base, budget)?);
                }
                4 => {
                    let (bytes, base) = field.bytes()?;
                    out.exemplars.push(self.exemplar(bytes, base, budget)?);
                }
                5 => {
                    let (bytes, base) = field.bytes()?;
                    out.metadata = self.metadata(bytes, base)?;
                }
                _ => {}
            }
        }
        if !self.label_hashes.len().is_multiple_of(2) {
            out.error = Some(SeriesError::OddReferences(self.label_hashes.len()));
        } else if let Some(reference) = missing {
            let symbols = self.symbols.strings.len();
            out.error = Some(SeriesError::NoSuchSymbol { reference, symbols });
        } else {
            out.fingerprint = self.key.hasher().hash(self.label_hashes.as_flattened()).as_u128();
        }
        Ok(())
    }

    fn exemplar(
        &self,
        bytes: &[u8],
        base: usize,
        budget: &mut Budget,
    ) -> Result<RawExemplar, DecodeError> {
        budget.reserve(size_of::<RawExemplar>())?;
        let mut fields = Fields::new(bytes, base, "exemplar");
        let (mut time, mut value, mut references) = (0, 0.0, Vec::new());
        while let Some(field) = fields.next()? {
            match field.number {
                1 => field.varints(|v| {
                    let len = self.symbols.get(v as u32).map_or(0, <[u8]>::len);
                    budget.reserve(len + size_of::<(&[u8], &[u8])>())?;
                    references.push(v as u32);
                    Ok(())
                })?,
                2 => value = field.double()?,
                3 => time = field.int64()?,
                _ => {}
            }
        }
        let mut pairs = Vec::new();
        let labels = match self.symbols.pairs(&references, &mut pairs) {
            Ok(()) => exemplar_labels(&pairs),
            Err(error) => Err(error),
        };
        Ok(RawExemplar { time, value, labels })
    }

    /// Decodes series metadata. Returns `None` if the type, help text and unit are all empty.
    fn metadata(&self, bytes: &[u8], base: usize) -> Result<Option<RawMetadata<'a>>, DecodeError> {
        let mut fields = Fields::new(bytes, base, "metadata");
        let (mut kind, mut help, mut unit) = (0, 0, 0);
        while let Some(field) = fields.next()? {
            match field.number {
                1 => kind = field.int32()?,
                3 => help = field.varint()? as u32,
                4 => unit = field.varint()? as u32,
                _ => {}
            }
        }
        let fingerprint =
            self.symbols.word(help) ^ self.symbols.word(unit).rotate_left(21) ^ kind as u64;
        let help = self.symbols.get(help).unwrap_or_default();
        let unit = self.symbols.get(unit).unwrap_or_default();
        if kind == 0 && help.is_empty() && unit.is_empty() {
            return Ok(None);
        }
        Ok(Some(RawMetadata { kind: MetricType::from_number(kind), help, unit, fingerprint }))
    }
}

impl<'a> Symbols<'a> {
    fn get(&self, reference: u32) -> Option<&'a [u8]> {
        self.strings.get(reference as usize).copied()
    }

    /// Returns the first eight bytes of a symbol's hash, or 0 if the reference is invalid.
    fn word(&self, reference: u32) -> u64 {
        let hash = self.hashes.get(reference as usize).and_then(|h| h.first_chunk());
        hash.map_or(0, |word| u64::from_le_bytes(*word))
    }

    /// Resolves label references and appends the name-value pairs to `out`.
    fn pairs(
        &self,
        references: &[u32],
        out: &mut Vec<(&'a [u8], &'a [u8])>,
    ) -> Result<(), SeriesError> {
        let (pairs, rest) = references.as_chunks::<2>();
        if !rest.is_empty() {
            return Err(SeriesError::OddReferences(references.len()));
        }
        let find = |reference: u32| {
            let symbols = self.strings.len();
            self.get(reference).ok_or(SeriesError::NoSuchSymbol { reference, symbols })
        };
        for [name, value] in pairs {
            out.push((find(*name)?, find(*value)?));
        }
        Ok(())
    }
}

fn sample(bytes: &[u8], base: usize) -> Result<(i64, f64, i64), DecodeError> {
    let mut fields = Fields::new(bytes, base, "sample");
    let (mut time, mut value, mut start) = (0, 0.0, 0);
    while let Some(field) = fields.next()? {
        match field.number {
            1 => value = field.double()?,
            2 => time = field.int64()?,
            3 => start = field.int64()?,
            _ => {}
        }
    }
    Ok((time, value, start))
}
