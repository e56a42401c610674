// The GeoJSON of a result on a map. The outlines of countries are part of the page, so no tile server learns where
// the data is. The projection is equirectangular: x is the longitude, and y the negated latitude.

import { useMemo, useState } from "preact/hooks";
import { feature } from "topojson-client";
import world from "world-atlas/countries-110m.json";
import { preview } from "../../bson/print.js";
import { isDocument, toPlain } from "../../bson/value.js";
import { count } from "../../format.js";

/** How many arrays are around the positions of each type. */
const DEPTHS = new Map(
  Object.entries({ Point: 0, MultiPoint: 1, LineString: 1, MultiLineString: 2, Polygon: 2, MultiPolygon: 3 }),
);
const ARROWS = { ArrowLeft: [-0.1, 0], ArrowRight: [0.1, 0], ArrowUp: [0, -0.1], ArrowDown: [0, 0.1] };
/** The width of the drawing in its own units. Its height is half of it. */
const WIDTH = 1000;

function isValid(coordinates, depth) {
  if (!Array.isArray(coordinates)) return false;
  if (depth > 0) return coordinates.length > 0 && coordinates.every((part) => isValid(part, depth - 1));
  return coordinates.every(Number.isFinite) && Math.abs(coordinates[0]) <= 180 && Math.abs(coordinates[1]) <= 90;
}

/** A line that crosses the antimeridian continues beyond it, instead of crossing the whole map. */
function project(line) {
  let [[x]] = line;
  return line.map(([longitude, latitude]) => {
    x = longitude + 360 * Math.round((x - longitude) / 360);
    return [x, -latitude];
  });
}

/** A geometry as projected `lines`. A point is a line without length, which its round ends make visible. */
function shapeOf({ type, coordinates }) {
  const kind = type.replace("Multi", "").toLowerCase();
  const lines =
    kind === "point"
      ? [coordinates].flat(DEPTHS.get(type)).map((point) => [point, point])
      : [coordinates].flat(DEPTHS.get(type) - 1);
  return { kind, lines: lines.map(project) };
}

function shapesIn(value) {
  if (Array.isArray(value)) return value.flatMap(shapesIn);
  if (!isDocument(value)) return [];
  const geometry = DEPTHS.has(value.get("type")) && toPlain(value);
  return geometry && isValid(geometry.coordinates, DEPTHS.get(geometry.type))
    ? [shapeOf(geometry)]
    : shapesIn([...value.values()]);
}

/** The valid geometries anywhere in the documents, each with the `index` of its document. */
export const featuresOf = (documents) =>
  documents.flatMap((document, index) => shapesIn(document).map((shape) => ({ ...shape, index })));

/** The outlines of all countries. One that extends beyond the antimeridian appears on both sides. */
function outlines() {
  const lines = feature(world, world.objects.countries).features.flatMap(({ geometry }) => shapeOf(geometry).lines);
  return lines.flatMap((line) => {
    const beyond = line.find(([x]) => Math.abs(x) > 180);
    return beyond ? [line, line.map(([x, y]) => [x - 360 * Math.sign(beyond[0]), y])] : [line];
  });
}

/** The view that shows all features: its centre, and its width in degrees. */
function fit(features) {
  const points = features.flatMap(({ lines }) => lines.flat());
  const extent = (axis) =>
    points.reduce(
      ([low, high], point) => [Math.min(low, point[axis]), Math.max(high, point[axis])],
      [Infinity, -Infinity],
    );
  const [[left, right], [top, bottom]] = [extent(0), extent(1)];
  const span = 1.2 * Math.max(right - left, 2 * (bottom - top)) || 40;
  return span > 330 ? { x: 0, y: 0, span: 360 } : { x: (left + right) / 2, y: (top + bottom) / 2, span };
}

/** Draws the result of `featuresOf`. A click on a feature shows `details(document)`. */
export function GeoMap({ documents, features, details }) {
  const land = useMemo(outlines, []);
  const fitted = useMemo(() => fit(features), [features]);
  const titles = useMemo(() => documents.map((document) => preview(document)), [documents]);
  const [moved, setView] = useState();
  const [chosen, setChosen] = useState();
  const { x, y, span } = moved ?? fitted;
  const place = (point) => [point[0] - x, point[1] - y].map((offset) => Math.round((10 * WIDTH * offset) / span) / 10);
  const path = (lines) => lines.map((line) => `M${line.map(place).join("L")}`).join("");
  const zoom = (factor) => setView({ x, y, span: Math.min(360, Math.max(0.001, span * factor)) });
  const pan = (right, down) => setView({ x: x + right * span, y: y + down * span, span });
  const drag = ({ buttons, movementX, movementY, currentTarget: { clientWidth } }) =>
    buttons === 1 && pan(-movementX / clientWidth, -movementY / clientWidth);
  function press(event) {
    if (!ARROWS[event.key]) return;
    event.preventDefault();
    pan(...ARROWS[event.key]);
  }
  return (
    <>
      <svg
        class="map"
        viewBox={`${-WIDTH / 2} ${-WIDTH / 4} ${WIDTH} ${WIDTH / 2}`}
        role="img"
        aria-label={`Map of ${count(features.length, "geometry", "geometries")}`}
        tabindex="0"
        onPointerMove={drag}
        onKeyDown={press}
      >
        <path class="land" d={path(land)} />
        {features.map(({ kind, lines, index }) => (
          <path
            class={`feature ${kind} hue-${index === chosen ? 1 : 0}`}
            d={path(lines)}
            onClick={() => setChosen(index)}
          >
            <title>{titles[index]}</title>
          </path>
        ))}
      </svg>
      <div class="row">
        <span class="muted grow">Drag the map, or use the arrow keys. Outlines from Natural Earth.</span>
        <button onClick={() => zoom(0.5)}>Zoom in</button>
        <button onClick={() => zoom(2)}>Zoom out</button>
        <button onClick={() => setView()}>Fit</button>
      </div>
      {documents[chosen] && details(documents[chosen])}
    </>
  );
}
