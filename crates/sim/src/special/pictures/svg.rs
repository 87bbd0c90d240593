//! Draws rows as a sequence diagram. The time runs downwards, and is not to scale.

use crate::world::clock::MILLISECOND;

pub(super) const NAMES: [&str; 3] = ["A", "B", "C"];
const COLUMNS: [usize; 3] = [170, 400, 630];
const WIDTH: usize = 730;
const BOX_WIDTH: usize = 170;
const TOP: usize = 52;
const ROW_HEIGHT: usize = 26;

const STYLE: &str = r##"<style>
text { font: 13px system-ui, sans-serif; fill: #1f2933; text-anchor: middle }
.name { font-size: 16px; font-weight: 600 }
.time { font-size: 12px; fill: #52606d; text-anchor: end }
.node { stroke: #cbd2d9 }
.cause { fill: #fde68a }
.change { fill: #dbeafe }
.sent { stroke: #2563eb; stroke-width: 1.5; marker-end: url(#tip) }
.blocked { stroke: #dc2626; stroke-width: 1.5; stroke-dasharray: 5 4; marker-end: url(#cross) }
</style>
<marker id="tip" markerWidth="6" markerHeight="6" refX="6" refY="3" orient="auto">
<path d="M0 0L6 3L0 6z" fill="#2563eb"/></marker>
<marker id="cross" markerWidth="8" markerHeight="8" refX="4" refY="4">
<path d="M1 1L7 7M7 1L1 7" stroke="#dc2626"/></marker>
<rect width="100%" height="100%" fill="#ffffff"/>"##;

pub(super) struct Row {
    pub at: u64,
    pub column: usize,
    pub shape: Shape,
    pub text: String,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Shape {
    Cause,
    Change,
    Arrow { to: usize, is_blocked: bool },
}

#[derive(Debug)]
#[non_exhaustive]
pub struct Picture {
    pub file: String,
    pub svg: String,
}

impl Picture {
    pub(super) fn new(name: &str, rows: &[Row]) -> Self {
        let height = TOP + ROW_HEIGHT * rows.len();
        let mut lines = vec![
            format!(r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}">"#),
            STYLE.to_owned(),
        ];
        for (name, x) in NAMES.into_iter().zip(COLUMNS) {
            lines.push(format!(r#"<text class="name" x="{x}" y="22">{name}</text>"#));
            lines.push(format!(r#"<path class="node" d="M{x} 30V{height}"/>"#));
        }
        let mut shown_time = None;
        for (row, y) in rows.iter().zip((TOP..).step_by(ROW_HEIGHT)) {
            let time = (row.at - rows[0].at) / MILLISECOND;
            if shown_time.replace(time) != Some(time) {
                lines.push(format!(r#"<text class="time" x="68" y="{y}">{time} ms</text>"#));
            }
            lines.push(row.draw(y));
        }
        Picture { file: format!("{name}.svg"), svg: lines.join("\n") + "\n</svg>\n" }
    }
}

impl Row {
    fn draw(&self, y: usize) -> String {
        let x = COLUMNS[self.column];
        let label = |x: usize| format!(r#"<text x="{x}" y="{y}">{}</text>"#, self.text);
        let boxed = |class: &str| {
            let corner = format!(r#"x="{}" y="{}""#, x - BOX_WIDTH / 2, y - 15);
            format!(r#"<rect class="{class}" {corner} width="{BOX_WIDTH}" height="21" rx="4"/>{}"#, label(x))
        };
        match self.shape {
            Shape::Cause => boxed("cause"),
            Shape::Change => boxed("change"),
            Shape::Arrow { to, is_blocked } => {
                let class = if is_blocked { "blocked" } else { "sent" };
                let neighbour = if to > self.column { self.column + 1 } else { self.column - 1 };
                let label = label(x.midpoint(COLUMNS[neighbour]));
                format!(r#"<path class="{class}" d="M{x} {}H{}"/>{label}"#, y + 5, COLUMNS[to])
            }
        }
    }
}
