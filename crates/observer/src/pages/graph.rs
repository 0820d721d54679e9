//! The geometry of the graph: events and the subscribers between them, in layers from top to bottom.

use dagre::graph::GraphOptions;
use dagre::layout::types::LabelPos;
use dagre::{EdgeLabel, GraphLabel, LayoutOptions, NodeLabel, Point};
use serde::Serialize;

use crate::view::{Graph, GraphEdge};

/// Labels are set in a monospaced font of 12 px, so their width is known without a browser.
const CHARACTER: f64 = 7.3;
const PADDING: f64 = 22.0;
const EVENT_HEIGHT: f64 = 28.0;
const SUBSCRIBER_HEIGHT: f64 = 42.0;
/// The room for a rate is fixed, so that the layout stays still while the numbers change.
const RATE_SIZE: (f64, f64) = (56.0, 14.0);

#[derive(Debug, Serialize)]
pub(super) struct Drawing<'a> {
    width: f64,
    height: f64,
    nodes: Vec<Node<'a>>,
    arrows: Vec<Arrow<'a>>,
}

/// An event or a subscriber. `x` and `y` are its centre.
#[derive(Debug, Serialize)]
struct Node<'a> {
    service: &'a str,
    name: &'a str,
    /// `<domain>.<event>`; none for a subscriber.
    event: Option<&'a str>,
    x: f64,
    y: f64,
    width: f64,
    height: f64,
}

/// From an event to its subscriber, or from a subscriber to an event that it may publish. `x` and `y` are for its label.
#[derive(Debug, Serialize)]
struct Arrow<'a> {
    /// Set on the way to a subscriber.
    subscription: Option<&'a GraphEdge>,
    path: String,
    x: f64,
    y: f64,
}

impl<'a> Node<'a> {
    fn new(service: &'a str, name: &'a str, event: Option<&'a str>) -> Self {
        let (characters, height) = match event {
            Some(_) => (name.len(), EVENT_HEIGHT),
            None => (name.len().max(service.len()), SUBSCRIBER_HEIGHT),
        };
        Self { service, name, event, x: 0.0, y: 0.0, width: (characters as f64 * CHARACTER + PADDING).ceil(), height }
    }
}

pub(super) fn draw(graph: &Graph) -> Drawing<'_> {
    let mut nodes: Vec<Node<'_>> =
        graph.events.iter().map(|event| Node::new(&event.service, &event.name, Some(&event.event))).collect();
    let mut links = Vec::new();
    for edge in &graph.edges {
        let find = |nodes: &[Node<'_>], event: &str| nodes.iter().position(|node| node.event == Some(event));
        // A subscriber may name an event that no service declares. The findings say so, and it is drawn all the same.
        let event = find(&nodes, &edge.event).unwrap_or_else(|| {
            nodes.push(Node::new(&edge.from, &edge.name, Some(&edge.event)));
            nodes.len() - 1
        });
        let subscriber = nodes.len();
        nodes.push(Node::new(&edge.to, &edge.subscriber, None));
        links.push((event, subscriber, Some(edge)));
        links.extend(edge.emits.iter().filter_map(|emitted| Some((subscriber, find(&nodes, emitted)?, None))));
    }
    lay_out(nodes, &links)
}

fn lay_out<'a>(mut nodes: Vec<Node<'a>>, links: &[(usize, usize, Option<&'a GraphEdge>)]) -> Drawing<'a> {
    if nodes.is_empty() {
        return Drawing { width: 0.0, height: 0.0, nodes, arrows: Vec::new() };
    }
    let mut layout =
        dagre::graph::Graph::with_options(GraphOptions { directed: true, multigraph: true, compound: true });
    for (index, node) in nodes.iter().enumerate() {
        layout.set_node(
            index.to_string(),
            Some(NodeLabel { width: node.width, height: node.height, ..NodeLabel::default() }),
        );
    }
    for (from, to, subscription) in links {
        let (width, height) = if subscription.is_some() { RATE_SIZE } else { (0.0, 0.0) };
        let label = EdgeLabel { width, height, labelpos: LabelPos::Center, ..EdgeLabel::default() };
        layout.set_edge(from.to_string(), to.to_string(), Some(label), None);
    }
    let spacing =
        LayoutOptions { nodesep: 24.0, ranksep: 36.0, marginx: 24.0, marginy: 24.0, ..LayoutOptions::default() };
    dagre::layout(&mut layout, Some(spacing));

    for (index, node) in nodes.iter_mut().enumerate() {
        if let Some(NodeLabel { x: Some(x), y: Some(y), .. }) = layout.node(&index.to_string()) {
            node.x = *x;
            node.y = *y;
        }
    }
    let arrows = links.iter().filter_map(|(from, to, subscription)| {
        let EdgeLabel { points, x, y, .. } = layout.edge(&from.to_string(), &to.to_string(), None)?;
        Some(Arrow { subscription: *subscription, path: curve(points), x: x.unwrap_or(0.0), y: y.unwrap_or(0.0) })
    });
    let (width, height) = layout.graph_label::<GraphLabel>().map_or((0.0, 0.0), |whole| (whole.width, whole.height));
    Drawing { width, height, nodes, arrows: arrows.collect() }
}

/// SVG path data from the first point to the last that rounds off the corners between them.
fn curve(points: &[Point]) -> String {
    let [first, .., last] = points else { return String::new() };
    let halfway = |from: &Point, to: &Point| format!("{:.1} {:.1}", from.x.midpoint(to.x), from.y.midpoint(to.y));
    let corners = points[1..]
        .windows(2)
        .map(|pair| format!("Q{:.1} {:.1} {}", pair[0].x, pair[0].y, halfway(&pair[0], &pair[1])));
    let corners: String = corners.collect();
    format!("M{:.1} {:.1}L{}{corners}L{:.1} {:.1}", first.x, first.y, halfway(first, &points[1]), last.x, last.y)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_and_a_lone_node_are_laid_out_inside_the_drawing_without_overlap() {
        let nodes = ["Cancelled", "refund", "Refunded", "cancel", "Alone"].map(|name| Node::new("shop", name, None));
        let drawing = lay_out(nodes.into(), &[(0, 1, None), (1, 2, None), (2, 3, None), (3, 0, None), (1, 0, None)]);
        assert_eq!(drawing.arrows.iter().filter(|arrow| arrow.path.starts_with('M')).count(), 5);
        for (index, node) in drawing.nodes.iter().enumerate() {
            assert!(node.x >= node.width / 2.0 && node.x + node.width / 2.0 <= drawing.width, "{node:?}");
            assert!(node.y >= node.height / 2.0 && node.y + node.height / 2.0 <= drawing.height, "{node:?}");
            for other in &drawing.nodes[..index] {
                let beside = (node.x - other.x).abs() >= node.width.midpoint(other.width);
                assert!(beside || (node.y - other.y).abs() >= node.height, "{node:?} covers {other:?}");
            }
        }
    }
}
