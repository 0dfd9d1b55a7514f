//! Forms for XML documents, generated from a table of their fields.
//!
//! A form is shown only if posting it unchanged would reproduce the whole document. Any other document is edited as
//! XML, so that saving never drops a part that the table does not know.

use std::collections::BTreeMap;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::xml::Element;
use maud::{Markup, html};

use super::ConsoleRequest;
use super::form::hidden;
use super::language::{t, tf};

/// The maximum number of rows that a form shows per list, and (below) of values in the whole form.
const MAX_ROWS: usize = 100;
const MAX_VALUES: usize = 2_000;

/// The maximum number of XML elements, or lines in fields, in a post. Each takes about 200 bytes of memory.
const MAX_ELEMENTS: usize = 50_000;

/// One field of a form: the path of its XML element below the parent (`A/B`), its label, and how it is edited.
pub(crate) struct Field(pub &'static str, pub &'static str, pub Input);

#[derive(Clone, Copy)]
pub(crate) enum Input {
    /// A text field with a placeholder. The element is omitted if the field is empty.
    Text(&'static str),
    /// A text field whose element is written even if it is empty.
    Always,
    Number,
    Date,
    Select(&'static [&'static str]),
    /// A selection among the options that are passed to [`show_as`].
    Options,
    /// A checkbox, with the element's text when checked and when unchecked. `None` omits the element when unchecked.
    Flag(&'static str, Option<&'static str>),
    /// A text area with a placeholder. Each line becomes one element.
    Lines(&'static str),
    /// A set of checkboxes. Each one that is checked becomes one element.
    Checks(&'static [&'static str]),
    /// A read-only field, whose value is shown and posted back unchanged.
    Shown,
    /// A hidden element with constant text.
    Fixed(&'static str),
    /// Nested fields. The element is omitted if none of them is filled in.
    Group(&'static [Field]),
    /// A list with any number of rows. Each row has these nested fields and becomes one element.
    Rows(&'static [Field]),
}

/// A form's values by control name. The values under a list's name are its row numbers.
#[derive(Default)]
struct Values(BTreeMap<String, Vec<String>>);

impl Values {
    fn posted(form: &Params) -> Self {
        let mut values = Self::default();
        form.0.iter().for_each(|(name, value)| values.push(name, value.clone()));
        values
    }

    /// Converts a document to form values. Returns `None` if the form cannot represent all of it.
    fn of(fields: &[Field], document: &Element) -> Option<Self> {
        let (mut values, mut back) = (Self::default(), Element::default());
        values.fill(fields, "", document);
        values.read(fields, "", &mut back);
        (values.0.len() <= MAX_VALUES && covers(&back, document)).then_some(values)
    }

    fn push(&mut self, name: &str, value: String) {
        self.0.entry(name.to_owned()).or_default().push(value);
    }

    fn all(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    fn one(&self, name: &str) -> &str {
        self.all(name).first().map_or("", String::as_str)
    }

    /// Returns the control name and the element of each row of the list `name` that is filled in and not marked for
    /// removal.
    fn rows(&self, fields: &[Field], name: &str) -> Vec<(String, Element)> {
        let names = self.all(name).iter().collect::<std::collections::BTreeSet<_>>();
        let names = names.into_iter().take(MAX_ROWS + 1).map(|number| format!("{name}.{number}"));
        let kept = names.filter(|row| self.all(&format!("{row}.remove")).is_empty());
        kept.filter_map(|row| {
            let mut element = Element::default();
            self.read(fields, &row, &mut element).then_some((row, element))
        })
        .collect()
    }

    /// Adds the values that a browser would post for an element.
    fn fill(&mut self, fields: &[Field], above: &str, element: &Element) {
        for Field(path, _, input) in fields {
            let name = format!("{above}.{path}");
            let below = |found: Vec<_>, step| found.into_iter().flat_map(|parent| Element::all(parent, step)).collect();
            let found: Vec<&Element> = path.split('/').fold(vec![element], below);
            for (number, child) in found.into_iter().take(MAX_ROWS).enumerate() {
                match *input {
                    Input::Group(fields) => self.fill(fields, &name, child),
                    Input::Rows(fields) => {
                        self.push(&name, format!("{number:03}"));
                        self.fill(fields, &format!("{name}.{number:03}"), child);
                    }
                    Input::Flag(on, _) if child.text != on => {}
                    _ => self.push(&name, child.text.replace(['\r', '\n'], "")),
                }
            }
        }
    }

    /// Builds the children of `element` from the values. Returns whether anything was filled in.
    fn read(&self, fields: &[Field], above: &str, element: &mut Element) -> bool {
        let mut is_filled = false;
        for Field(path, _, input) in fields {
            let name = format!("{above}.{path}");
            let (all, one) = (self.all(&name), self.one(&name));
            let leaf = |text: &str| Element { text: text.to_owned(), ..Element::default() };
            let (children, counts): (Vec<Element>, bool) = match *input {
                Input::Fixed(text) => (vec![leaf(text)], false),
                Input::Always | Input::Shown => (vec![leaf(one)], !one.is_empty()),
                Input::Flag(_, off) if all.is_empty() => (off.map(leaf).into_iter().collect(), false),
                Input::Flag(on, _) => (vec![leaf(on)], true),
                Input::Lines(_) | Input::Checks(_) => {
                    let lines = all.iter().flat_map(|text| text.lines()).map(str::trim);
                    (lines.filter(|line| !line.is_empty()).map(leaf).collect(), true)
                }
                Input::Rows(fields) => (self.rows(fields, &name).into_iter().map(|(_, row)| row).collect(), true),
                Input::Group(fields) => {
                    let mut group = Element::default();
                    (self.read(fields, &name, &mut group).then_some(group).into_iter().collect(), true)
                }
                _ => ((!one.is_empty()).then(|| leaf(one)).into_iter().collect(), true),
            };
            is_filled |= counts && !children.is_empty();
            children.into_iter().for_each(|child| insert(element, path, child));
        }
        is_filled
    }

    /// Renders the controls for the values whose names start with `from`. The controls' own names start with `to`
    /// instead, because rows are renumbered.
    fn controls(&self, fields: &[Field], options: &[&str], from: &str, to: &str) -> Markup {
        html! { div.fields { @for field in fields { (self.control(field, options, &format!("{from}.{}", field.0), &format!("{to}.{}", field.0))) } } }
    }

    fn control(&self, Field(_, label, input): &Field, options: &[&str], from: &str, name: &str) -> Markup {
        let (label, all, one) = (t(label), self.all(from), self.one(from));
        let text = |kind: &str, example: &str| {
            html! { label { (label) input type=(kind) name=(name) value=(one) placeholder=(example) autocapitalize="none" spellcheck="false"; } }
        };
        // A stored value that the table does not list remains selectable.
        let choices = |offered: &[&str]| -> Vec<String> {
            let others = all.iter().filter(move |value| !value.is_empty() && !offered.contains(&value.as_str()));
            offered.iter().map(|choice| (*choice).to_owned()).chain(others.cloned()).collect()
        };
        let select = |offered: &[&str]| {
            html! {
                label { (label) select name=(name) {
                    option value="" { "–" }
                    @for choice in choices(offered) { option value=(choice) selected[choice == one] { (choice.rsplit('/').next().unwrap_or_default()) } }
                } }
            }
        };
        match *input {
            Input::Text(example) => text("text", example),
            Input::Always => text("text", ""),
            Input::Number => text("number", ""),
            Input::Date => text("date", ""),
            Input::Fixed(_) => html! {},
            Input::Shown => html! { @if !one.is_empty() { label { (label) input name=(name) value=(one) readonly; } } },
            Input::Flag(..) => {
                html! { label.check { input type="checkbox" name=(name) checked[!all.is_empty()]; (label) } }
            }
            Input::Select(offered) => select(offered),
            Input::Options => select(options),
            Input::Lines(example) => html! {
                label { (label) textarea name=(name) rows="2" placeholder=(example) spellcheck="false" { (all.join("\n")) } }
            },
            Input::Checks(offered) => html! {
                fieldset.checks {
                    legend { (label) }
                    @for choice in choices(offered) { label.check { input type="checkbox" name=(name) value=(choice) checked[all.contains(&choice)]; (choice) } }
                }
            },
            Input::Group(fields) => {
                html! { fieldset.group { legend { (label) } (self.controls(fields, options, from, name)) } }
            }
            Input::Rows(fields) => {
                let rows = self.rows(fields, from);
                let row = |values: &Self, from: &str, number: usize| {
                    html! { (hidden(name, &format!("{number:03}"))) (values.controls(fields, options, from, &format!("{name}.{number:03}"))) }
                };
                html! {
                    @for (number, (from, _)) in rows.iter().enumerate() {
                        fieldset.item {
                            legend { (label) " " (number + 1) }
                            (row(self, from, number))
                            label.check.remove { input type="checkbox" name=(format!("{name}.{number:03}.remove")); (t("Remove when saving")) }
                        }
                    }
                    @if rows.len() <= MAX_ROWS {
                        details.add {
                            summary { (tf("Add: {what}", &[("what", &label)])) }
                            fieldset.item { legend { (label) " " (rows.len() + 1) } (row(&Self::default(), "", rows.len())) }
                        }
                    }
                }
            }
        }
    }
}

/// Inserts a child at a path, creating intermediate elements.
pub(crate) fn insert(parent: &mut Element, path: &str, child: Element) {
    let Some((step, rest)) = path.split_once('/') else {
        return parent.children.push(Element { name: path.to_owned(), ..child });
    };
    if parent.find(step).is_none() {
        insert(parent, step, Element::default());
    }
    if let Some(next) = parent.children.iter_mut().find(|next| next.name == step) {
        insert(next, rest, child);
    }
}

/// Returns whether `whole` has the same text as `part` and, recursively, a match for each of its children.
fn covers(whole: &Element, part: &Element) -> bool {
    let mut left: Vec<&Element> = whole.children.iter().collect();
    whole.text == part.text
        && part.children.iter().all(|child| {
            left.iter().position(|other| other.name == child.name).is_some_and(|at| covers(left.remove(at), child))
        })
}

/// Serializes a document as indented XML.
pub(crate) fn xml(document: &Element) -> String {
    let Element { name, text, children } = document;
    if children.is_empty() {
        // Browsers normalize line endings in posted forms.
        let text = quick_xml::escape::partial_escape(text.as_str()).replace('\r', "&#13;").replace('\n', "&#10;");
        return format!("<{name}>{text}</{name}>");
    }
    let inner: String = children.iter().map(|child| format!("\n{}", xml(child)).replace('\n', "\n  ")).collect();
    format!("<{name}>{inner}\n</{name}>")
}

/// Normalizes the equivalent spellings that S3 accepts to the one that the forms use.
fn simplify(element: &mut Element) {
    element.children.iter_mut().for_each(simplify);
    let Element { name, text, children } = element;
    children.retain(|child| child.find("SimplePrefix").is_none());
    match name.as_str() {
        "Date" => *text = text.trim_end_matches("T00:00:00.000Z").to_owned(),
        "Filter" => {
            if let Some(and) = children.pop_if(|child| child.name == "And") {
                children.extend(and.children);
            }
        }
        "Rule" => {
            if let Some(at) = children.iter().position(|child| child.name == "Prefix") {
                let prefix = children.remove(at);
                insert(element, "Filter/Prefix", prefix);
            }
        }
        _ => {}
    }
}

/// Wraps the conditions of a filter in `And` if there are several, as S3 requires.
fn join_filters(element: &mut Element) {
    element.children.iter_mut().for_each(join_filters);
    if element.name == "Filter" && element.children.len() > 1 {
        let children = std::mem::take(&mut element.children);
        insert(element, "And", Element { children, ..Element::default() });
    }
}

/// Renders the controls for a stored document or, if `form` holds a posted draft, for the draft.
pub(crate) fn show(fields: &[Field], stored: &Element, form: &Params) -> Markup {
    show_as(fields, stored, stored.clone(), &[], form)
}

/// Like [`show`], for a form whose fields describe `edited`, a conversion of the stored document.
pub(crate) fn show_as(
    fields: &[Field],
    stored: &Element,
    mut edited: Element,
    options: &[&str],
    form: &Params,
) -> Markup {
    simplify(&mut edited);
    let values = match form.has("seen") && !is_too_large(form) {
        true => (!form.has("xml")).then(|| Values::posted(form)),
        false => Values::of(fields, &edited),
    };
    let text = xml(stored);
    html! {
        (seen(form, &text))
        @if let Some(values) = values { (values.controls(fields, options, "", "")) } @else {
            p.notice { (t("The form cannot show all of this configuration. Edit it as XML, so that nothing is lost.")) }
            label { "XML" textarea.code name="xml" rows="18" spellcheck="false" { (form.get("xml").unwrap_or(&text)) } }
        }
    }
}

fn is_too_large(form: &Params) -> bool {
    let elements: usize = match form.get("xml") {
        Some(text) => text.matches('<').count() - text.matches("</").count(),
        None => form.0.iter().map(|(_, value)| value.lines().count()).sum(),
    };
    elements > MAX_ELEMENTS
}

/// Returns the posted document, and whether anything is filled in.
///
/// # Errors
/// `MalformedXML`; `MaxMessageLengthExceeded` for more elements than [`MAX_ELEMENTS`].
pub(crate) fn posted(fields: &[Field], root: &str, form: &Params) -> Result<(Element, bool), S3Error> {
    if is_too_large(form) {
        return Err(S3Error::with(
            Code::MaxMessageLengthExceeded,
            format!("A form may have at most {MAX_ELEMENTS} elements."),
        ));
    }
    if let Some(text) = form.get("xml") {
        return Ok((Element::parse(text.as_bytes())?, true));
    }
    let mut document = Element { name: root.to_owned(), ..Element::default() };
    let is_filled = Values::posted(form).read(fields, "", &mut document);
    join_filters(&mut document);
    Ok((document, is_filled))
}

/// Renders the hidden field `seen`, a hash of the document that was stored when the form was first shown. It lets
/// [`check_unchanged`] detect a concurrent change.
pub(crate) fn seen(form: &Params, stored: &str) -> Markup {
    hidden("seen", form.get("seen").unwrap_or(&blake3::hash(stored.as_bytes()).to_hex()))
}

/// Checks that the stored document has not changed since the form was first shown.
///
/// # Errors
/// `OperationAborted` if the stored document no longer matches the hash from [`seen`].
pub(crate) fn check_unchanged(visit: &ConsoleRequest, stored: &str) -> Result<(), S3Error> {
    let problem = t(
        "Nothing was saved because the stored configuration differs from what this form showed. Open the page again.",
    );
    let is_same = visit.field("seen") == blake3::hash(stored.as_bytes()).to_hex().as_str();
    if is_same { Ok(()) } else { Err(S3Error::with(Code::OperationAborted, problem)) }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_form_of_too_many_elements_is_refused() {
        for (name, element) in [(".A", "a\n"), ("xml", "<a/>")] {
            let mut form = Params::default();
            form.0.push((name.to_owned(), format!("<D>{}</D>", element.repeat(MAX_ELEMENTS))));
            let error = posted(&[Field("A", "", Input::Lines(""))], "D", &form).err().unwrap();
            assert_eq!(error.code, Code::MaxMessageLengthExceeded);
        }
    }

    #[test]
    fn a_form_is_refused_for_a_document_of_which_it_would_lose_a_part() {
        const FIELDS: &[Field] = &[Field("R", "", Input::Rows(&[Field("A/B", "", Input::Text(""))]))];
        let fits = |inner: &str| Values::of(FIELDS, &Element::parse(format!("<D>{inner}</D>").as_bytes()).unwrap());
        let row = "<R><A><B> x </B></A></R>";
        assert!(fits("").is_some() && fits(&row.repeat(MAX_ROWS)).is_some());
        for lost in ["<B>x</B><C/>", "<B>x</B><B>y</B>", "<B>x&#10;y</B>", "<B/>"] {
            assert!(fits(&format!("<R><A>{lost}</A></R>")).is_none(), "{lost}");
        }
        assert!(fits(&row.repeat(MAX_ROWS + 1)).is_none());
    }
}
