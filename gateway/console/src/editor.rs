//! Forms for XML documents, generated from a table of their fields.
//!
//! A form is shown only if posting it unchanged would reproduce the whole document. Any other document is edited as
//! XML, so that saving never drops a part that the table does not know.

use std::collections::BTreeMap;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::XmlElement;
use maud::{Markup, html};

use super::ConsoleRequest;
use super::form::hidden_input;
use super::language::{t, tf};

/// The maximum number of rows that a form shows per list, and (below) of values in the whole form.
const MAX_ROWS: usize = 100;
const MAX_VALUES: usize = 2_000;

/// The maximum number of XML elements, or lines in fields, in a post. Each takes about 200 bytes of memory.
const MAX_ELEMENTS: usize = 50_000;

/// One field of a form: the path of its XML element below the parent (`A/B`), its label, and how it is edited.
pub(crate) struct FormField(pub &'static str, pub &'static str, pub FieldInput);

#[derive(Clone, Copy)]
pub(crate) enum FieldInput {
    /// A text field with a placeholder. The element is omitted if the field is empty.
    Text(&'static str),
    /// A text field whose element is written even if it is empty.
    TextEvenIfEmpty,
    Number,
    Date,
    Select(&'static [&'static str]),
    /// A selection among the options that are passed to [`render_editor_for_converted`].
    Options,
    /// A checkbox, with the element's text when checked and when unchecked. `None` omits the element when unchecked.
    Flag(&'static str, Option<&'static str>),
    /// A text area with a placeholder. Each line becomes one element.
    Lines(&'static str),
    /// A set of checkboxes. Each one that is checked becomes one element.
    Checkboxes(&'static [&'static str]),
    /// A read-only field, whose value is shown and posted back unchanged.
    ReadOnly,
    /// A hidden element with constant text.
    Fixed(&'static str),
    /// Nested fields. The element is omitted if none of them is filled in.
    Group(&'static [FormField]),
    /// A list with any number of rows. Each row has these nested fields and becomes one element.
    Rows(&'static [FormField]),
}

/// A form's values by control name. The values under a list's name are its row numbers.
#[derive(Default)]
struct FormValues(BTreeMap<String, Vec<String>>);

impl FormValues {
    fn from_form(form: &RequestParams) -> Self {
        let mut values = Self::default();
        form.0.iter().for_each(|(name, value)| values.push(name, value.clone()));
        values
    }

    /// Converts a document to form values. Returns `None` if the form cannot represent all of it.
    fn from_document(fields: &[FormField], document: &XmlElement) -> Option<Self> {
        let mut values = Self::default();
        let mut rebuilt = XmlElement::default();
        values.add_from_element(fields, "", document);
        values.write_to_element(fields, "", &mut rebuilt);
        (values.0.len() <= MAX_VALUES && contains_subtree(&rebuilt, document)).then_some(values)
    }

    fn push(&mut self, name: &str, value: String) {
        self.0.entry(name.to_owned()).or_default().push(value);
    }

    fn all_values(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    fn first_value(&self, name: &str) -> &str {
        self.all_values(name).first().map_or("", String::as_str)
    }

    /// Returns the control name and the element of each row of the list `name` that is filled in and not marked for
    /// removal.
    fn filled_rows(&self, fields: &[FormField], name: &str) -> Vec<(String, XmlElement)> {
        let names = self.all_values(name).iter().collect::<std::collections::BTreeSet<_>>();
        let names = names.into_iter().take(MAX_ROWS + 1).map(|number| format!("{name}.{number}"));
        let remaining = names.filter(|row| self.all_values(&format!("{row}.remove")).is_empty());
        remaining
            .filter_map(|row| {
                let mut element = XmlElement::default();
                self.write_to_element(fields, &row, &mut element).then_some((row, element))
            })
            .collect()
    }

    /// Adds the values that a browser would post for an element.
    fn add_from_element(&mut self, fields: &[FormField], name_prefix: &str, element: &XmlElement) {
        for FormField(path, _, input) in fields {
            let name = format!("{name_prefix}.{path}");
            let descend = |matches: Vec<_>, step| {
                matches.into_iter().flat_map(|parent| XmlElement::children_named(parent, step)).collect()
            };
            let matches: Vec<&XmlElement> = path.split('/').fold(vec![element], descend);
            for (number, child) in matches.into_iter().take(MAX_ROWS).enumerate() {
                match *input {
                    FieldInput::Group(fields) => self.add_from_element(fields, &name, child),
                    FieldInput::Rows(fields) => {
                        self.push(&name, format!("{number:03}"));
                        self.add_from_element(fields, &format!("{name}.{number:03}"), child);
                    }
                    FieldInput::Flag(on, _) if child.text != on => {}
                    _ => self.push(&name, child.text.replace(['\r', '\n'], "")),
                }
            }
        }
    }

    /// Builds the children of `element` from the values. Returns whether anything was filled in.
    fn write_to_element(&self, fields: &[FormField], name_prefix: &str, element: &mut XmlElement) -> bool {
        let mut is_filled = false;
        for FormField(path, _, input) in fields {
            let name = format!("{name_prefix}.{path}");
            let all_texts = self.all_values(&name);
            let value_text = self.first_value(&name);
            let leaf = |text: &str| XmlElement { text: text.to_owned(), ..XmlElement::default() };
            let (children, counts_as_filled): (Vec<XmlElement>, bool) = match *input {
                FieldInput::Fixed(text) => (vec![leaf(text)], false),
                FieldInput::TextEvenIfEmpty | FieldInput::ReadOnly => (vec![leaf(value_text)], !value_text.is_empty()),
                FieldInput::Flag(_, off) if all_texts.is_empty() => (off.map(leaf).into_iter().collect(), false),
                FieldInput::Flag(on, _) => (vec![leaf(on)], true),
                FieldInput::Lines(_) | FieldInput::Checkboxes(_) => {
                    let lines = all_texts.iter().flat_map(|text| text.lines()).map(str::trim);
                    (lines.filter(|line| !line.is_empty()).map(leaf).collect(), true)
                }
                FieldInput::Rows(fields) => {
                    (self.filled_rows(fields, &name).into_iter().map(|(_, row)| row).collect(), true)
                }
                FieldInput::Group(fields) => {
                    let mut group = XmlElement::default();
                    (self.write_to_element(fields, &name, &mut group).then_some(group).into_iter().collect(), true)
                }
                _ => ((!value_text.is_empty()).then(|| leaf(value_text)).into_iter().collect(), true),
            };
            is_filled |= counts_as_filled && !children.is_empty();
            children.into_iter().for_each(|child| insert_at_path(element, path, child));
        }
        is_filled
    }

    /// Renders the controls for the values whose names start with `from`. The controls' own names start with `to`
    /// instead, because rows are renumbered.
    fn render_controls(&self, fields: &[FormField], options: &[&str], from: &str, to: &str) -> Markup {
        html! { div.fields { @for field in fields { (self.render_control(field, options, &format!("{from}.{}", field.0), &format!("{to}.{}", field.0))) } } }
    }

    fn render_control(
        &self,
        FormField(_, label, input): &FormField,
        options: &[&str],
        from: &str,
        name: &str,
    ) -> Markup {
        let label = t(label);
        let all_texts = self.all_values(from);
        let value_text = self.first_value(from);
        let text = |kind: &str, example: &str| {
            html! { label { (label) input type=(kind) name=(name) value=(value_text) placeholder=(example) autocapitalize="none" spellcheck="false"; } }
        };
        // A stored value that the table does not list remains selectable.
        let choices = |offered: &[&str]| -> Vec<String> {
            let others = all_texts.iter().filter(move |value| !value.is_empty() && !offered.contains(&value.as_str()));
            offered.iter().map(|choice| (*choice).to_owned()).chain(others.cloned()).collect()
        };
        let select = |offered: &[&str]| {
            html! {
                label { (label) select name=(name) {
                    option value="" { "–" }
                    @for choice in choices(offered) { option value=(choice) selected[choice == value_text] { (choice.rsplit('/').next().unwrap_or_default()) } }
                } }
            }
        };
        match *input {
            FieldInput::Text(example) => text("text", example),
            FieldInput::TextEvenIfEmpty => text("text", ""),
            FieldInput::Number => text("number", ""),
            FieldInput::Date => text("date", ""),
            FieldInput::Fixed(_) => html! {},
            FieldInput::ReadOnly => {
                html! { @if !value_text.is_empty() { label { (label) input name=(name) value=(value_text) readonly; } } }
            }
            FieldInput::Flag(..) => {
                html! { label.check { input type="checkbox" name=(name) checked[!all_texts.is_empty()]; (label) } }
            }
            FieldInput::Select(offered) => select(offered),
            FieldInput::Options => select(options),
            FieldInput::Lines(example) => html! {
                label { (label) textarea name=(name) rows="2" placeholder=(example) spellcheck="false" { (all_texts.join("\n")) } }
            },
            FieldInput::Checkboxes(offered) => html! {
                fieldset.checks {
                    legend { (label) }
                    @for choice in choices(offered) { label.check { input type="checkbox" name=(name) value=(choice) checked[all_texts.contains(&choice)]; (choice) } }
                }
            },
            FieldInput::Group(fields) => {
                html! { fieldset.group { legend { (label) } (self.render_controls(fields, options, from, name)) } }
            }
            FieldInput::Rows(fields) => {
                let rows = self.filled_rows(fields, from);
                let row = |values: &Self, from: &str, number: usize| {
                    html! { (hidden_input(name, &format!("{number:03}"))) (values.render_controls(fields, options, from, &format!("{name}.{number:03}"))) }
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
pub(crate) fn insert_at_path(parent: &mut XmlElement, path: &str, child: XmlElement) {
    let Some((step, rest)) = path.split_once('/') else {
        return parent.children.push(XmlElement { name: path.to_owned(), ..child });
    };
    if parent.child(step).is_none() {
        insert_at_path(parent, step, XmlElement::default());
    }
    if let Some(next) = parent.children.iter_mut().find(|next| next.name == step) {
        insert_at_path(next, rest, child);
    }
}

/// Returns whether `whole` has the same text as `part` and, recursively, a match for each of its children.
fn contains_subtree(whole: &XmlElement, part: &XmlElement) -> bool {
    let mut unmatched: Vec<&XmlElement> = whole.children.iter().collect();
    whole.text == part.text
        && part.children.iter().all(|child| {
            unmatched
                .iter()
                .position(|other| other.name == child.name)
                .is_some_and(|index| contains_subtree(unmatched.remove(index), child))
        })
}

/// Serializes a document as indented XML.
pub(crate) fn to_indented_xml(document: &XmlElement) -> String {
    let XmlElement { name, text, children } = document;
    if children.is_empty() {
        // Browsers normalize line endings in posted forms.
        let text = quick_xml::escape::partial_escape(text.as_str()).replace('\r', "&#13;").replace('\n', "&#10;");
        return format!("<{name}>{text}</{name}>");
    }
    let inner: String =
        children.iter().map(|child| format!("\n{}", to_indented_xml(child)).replace('\n', "\n  ")).collect();
    format!("<{name}>{inner}\n</{name}>")
}

/// Normalizes the equivalent spellings that S3 accepts to the one that the forms use.
fn normalize_spellings(element: &mut XmlElement) {
    element.children.iter_mut().for_each(normalize_spellings);
    let XmlElement { name, text, children } = element;
    children.retain(|child| child.child("SimplePrefix").is_none());
    match name.as_str() {
        "Date" => *text = text.trim_end_matches("T00:00:00.000Z").to_owned(),
        "Filter" => {
            if let Some(and) = children.pop_if(|child| child.name == "And") {
                children.extend(and.children);
            }
        }
        "Rule" => {
            if let Some(index) = children.iter().position(|child| child.name == "Prefix") {
                let prefix = children.remove(index);
                insert_at_path(element, "Filter/Prefix", prefix);
            }
        }
        _ => {}
    }
}

/// Wraps the conditions of a filter in `And` if there are several, as S3 requires.
fn wrap_filters_in_and(element: &mut XmlElement) {
    element.children.iter_mut().for_each(wrap_filters_in_and);
    if element.name == "Filter" && element.children.len() > 1 {
        let children = std::mem::take(&mut element.children);
        insert_at_path(element, "And", XmlElement { children, ..XmlElement::default() });
    }
}

/// Renders the controls for a stored document or, if `form` holds a posted draft, for the draft.
pub(crate) fn render_editor(fields: &[FormField], stored: &XmlElement, form: &RequestParams) -> Markup {
    render_editor_for_converted(fields, stored, stored.clone(), &[], form)
}

/// Like [`render_editor`], for a form whose fields describe `edited`, a conversion of the stored document.
pub(crate) fn render_editor_for_converted(
    fields: &[FormField],
    stored: &XmlElement,
    mut edited: XmlElement,
    options: &[&str],
    form: &RequestParams,
) -> Markup {
    normalize_spellings(&mut edited);
    let values = match form.has("seen") && !is_too_large(form) {
        true => (!form.has("xml")).then(|| FormValues::from_form(form)),
        false => FormValues::from_document(fields, &edited),
    };
    let text = to_indented_xml(stored);
    html! {
        (stored_hash_field(form, &text))
        @if let Some(values) = values { (values.render_controls(fields, options, "", "")) } @else {
            p.notice { (t("The form cannot show all of this configuration. Edit it as XML, so that nothing is lost.")) }
            label { "XML" textarea.code name="xml" rows="18" spellcheck="false" { (form.get("xml").unwrap_or(&text)) } }
        }
    }
}

fn is_too_large(form: &RequestParams) -> bool {
    let elements: usize = match form.get("xml") {
        Some(text) => text.matches('<').count() - text.matches("</").count(),
        None => form.0.iter().map(|(_, value)| value.lines().count()).sum(),
    };
    elements > MAX_ELEMENTS
}

/// The document that an editor's form posted.
pub(crate) struct PostedDocument {
    pub document: XmlElement,
    /// Whether anything is filled in.
    pub is_filled: bool,
}

/// Returns the posted document.
///
/// # Errors
/// `MalformedXML`; `MaxMessageLengthExceeded` for more elements than [`MAX_ELEMENTS`].
pub(crate) fn parse_posted_document(
    fields: &[FormField],
    root: &str,
    form: &RequestParams,
) -> Result<PostedDocument, S3Error> {
    if is_too_large(form) {
        return Err(S3Error::with_message(
            Code::MaxMessageLengthExceeded,
            format!("A form may have at most {MAX_ELEMENTS} elements."),
        ));
    }
    if let Some(text) = form.get("xml") {
        return Ok(PostedDocument { document: XmlElement::parse(text.as_bytes())?, is_filled: true });
    }
    let mut document = XmlElement { name: root.to_owned(), ..XmlElement::default() };
    let is_filled = FormValues::from_form(form).write_to_element(fields, "", &mut document);
    wrap_filters_in_and(&mut document);
    Ok(PostedDocument { document, is_filled })
}

/// Renders the hidden field `seen`, a hash of the document that was stored when the form was first shown. It lets
/// [`check_stored_unchanged`] detect a concurrent change.
pub(crate) fn stored_hash_field(form: &RequestParams, stored: &str) -> Markup {
    hidden_input("seen", form.get("seen").unwrap_or(&blake3::hash(stored.as_bytes()).to_hex()))
}

/// Checks that the stored document has not changed since the form was first shown.
///
/// # Errors
/// `OperationAborted` if the stored document no longer matches the hash from [`stored_hash_field`].
pub(crate) fn check_stored_unchanged(request: &ConsoleRequest, stored: &str) -> Result<(), S3Error> {
    let message = t(
        "Nothing was saved because the stored configuration differs from what this form showed. Open the page again.",
    );
    let is_same = request.form_field_or_empty("seen") == blake3::hash(stored.as_bytes()).to_hex().as_str();
    if is_same { Ok(()) } else { Err(S3Error::with_message(Code::OperationAborted, message)) }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_form_of_too_many_elements_is_refused() {
        for (name, element) in [(".A", "a\n"), ("xml", "<a/>")] {
            let mut form = RequestParams::default();
            form.0.push((name.to_owned(), format!("<D>{}</D>", element.repeat(MAX_ELEMENTS))));
            let error = parse_posted_document(&[FormField("A", "", FieldInput::Lines(""))], "D", &form).err().unwrap();
            assert_eq!(error.code, Code::MaxMessageLengthExceeded);
        }
    }

    #[test]
    fn a_form_is_refused_for_a_document_of_which_it_would_lose_a_part() {
        const FIELDS: &[FormField] =
            &[FormField("R", "", FieldInput::Rows(&[FormField("A/B", "", FieldInput::Text(""))]))];
        let fits = |inner: &str| {
            FormValues::from_document(FIELDS, &XmlElement::parse(format!("<D>{inner}</D>").as_bytes()).unwrap())
        };
        let row = "<R><A><B> x </B></A></R>";
        assert!(fits("").is_some() && fits(&row.repeat(MAX_ROWS)).is_some());
        for lost in ["<B>x</B><C/>", "<B>x</B><B>y</B>", "<B>x&#10;y</B>", "<B/>"] {
            assert!(fits(&format!("<R><A>{lost}</A></R>")).is_none(), "{lost}");
        }
        assert!(fits(&row.repeat(MAX_ROWS + 1)).is_none());
    }
}
